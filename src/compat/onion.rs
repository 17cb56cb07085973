//! Forwards of `onion`.

use crate::onion::Service;
use crate::onion::right::Reason;

#[doc(hidden)]
#[deprecated = "use `onion::hash_ring`"]
pub use crate::onion::hash_ring as ring;

#[doc(hidden)]
impl Service {
    #[deprecated = "use `publish_right.is_withheld(Reason::HandedOver)`"]
    pub fn is_handed_over(&self) -> bool {
        self.publish_right.is_withheld(Reason::HandedOver)
    }

    #[deprecated = "use `withhold` and `give_back` of `publish_right`"]
    pub fn set_handed_over(&self, handed_over: bool) {
        match handed_over {
            true => self.publish_right.withhold(Reason::HandedOver),
            false => self.publish_right.give_back(Reason::HandedOver),
        }
    }

    #[deprecated = "use `note_core_down`"]
    pub fn note_instance_down(&self, instance: usize) {
        if let Some(seat) = self.seats().iter().find(|seat| seat.number() == instance) {
            seat.set_alive(false);
            self.set_points(seat, Vec::new());
        }
    }
}
