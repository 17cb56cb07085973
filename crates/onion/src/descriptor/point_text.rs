//! Encodes an introduction point as text and decodes it, so that one node of a cluster can send its
//! points to the node that publishes the descriptor. The format follows, with sizes in bytes. The
//! first ntor key is the relay's. The session key is the point's authentication key.
//!
//! ```text
//!   base64( ntor key 32 | session key 32 | service's ntor key 32 | link specifiers as in EXTEND2 )
//! ```

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use tor_bytes::{Reader, Writer as _};
use tor_hscrypto::pk::{HsIntroPtSessionIdKey, HsSvcNtorKey};
use tor_linkspec::EncodedLinkSpec;
use tor_llcrypto::pk::keymanip::convert_curve25519_to_ed25519_public;
use tor_llcrypto::pk::{curve25519, ed25519};
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use crate::limits;

/// Encode a point; `None` if its link specifiers do not fit into an EXTEND2 cell.
pub fn write(point: &IntroPointDesc) -> Option<String> {
    let mut bytes = Vec::new();
    bytes.extend_from_slice(point.ipt_ntor_key().as_bytes());
    bytes.extend_from_slice(point.ipt_sid_key().as_bytes());
    bytes.extend_from_slice(point.svc_ntor_key().as_bytes());
    write_specifiers(&mut bytes, point.link_specifiers())?;
    Some(STANDARD_NO_PAD.encode(bytes))
}

/// Appends link specifiers in the format of EXTEND2. Returns `None` if they are too many or too
/// long for that format.
pub(crate) fn write_specifiers(bytes: &mut Vec<u8>, specifiers: &[EncodedLinkSpec]) -> Option<()> {
    bytes.push(u8::try_from(specifiers.len()).ok()?);
    specifiers.iter().try_for_each(|specifier| bytes.write(specifier)).ok()
}

/// Parse the output of [`write_specifiers`]; `None` if it is malformed or bytes are left over.
pub(crate) fn read_specifiers(mut reader: Reader<'_>) -> Option<Vec<EncodedLinkSpec>> {
    let count = reader.take_u8().ok()?;
    let specifiers = reader.extract_n(usize::from(count)).ok()?;
    reader.should_be_exhausted().ok()?;
    Some(specifiers)
}

/// Decode a point; `None` if the text is malformed, or no descriptor could list the point.
pub fn read(text: &str) -> Option<IntroPointDesc> {
    let bytes = STANDARD_NO_PAD.decode(text).ok()?;
    let mut reader = Reader::from_slice(&bytes);
    let relay_ntor: [u8; 32] = reader.extract().ok()?;
    let session: [u8; 32] = reader.extract().ok()?;
    let service_ntor = curve25519::PublicKey::from(reader.extract::<[u8; 32]>().ok()?);
    // A descriptor certifies this key in its Ed25519 form. If one point's key cannot be converted,
    // the whole descriptor cannot be built, so such a point is refused here.
    convert_curve25519_to_ed25519_public(&service_ntor, 0)?;
    IntroPointDesc::builder()
        .link_specifiers(read_specifiers(reader)?)
        .ipt_kp_ntor(curve25519::PublicKey::from(relay_ntor))
        .kp_hs_ipt_sid(HsIntroPtSessionIdKey::from(ed25519::PublicKey::from_bytes(&session).ok()?))
        .kp_hss_ntor(HsSvcNtorKey::from(service_ntor))
        .build()
        .ok()
        .filter(has_usual_size)
}

/// Whether a point's link specifiers are no longer than those of real relays: longer ones would
/// take room from other points in our descriptor.
pub(crate) fn has_usual_size(point: &IntroPointDesc) -> bool {
    let mut encoded = Vec::new();
    let specifiers = point.link_specifiers();
    specifiers.len() <= limits::LINK_SPECIFIERS_MAX
        && specifiers.iter().all(|specifier| encoded.write(specifier).is_ok())
        && encoded.len() <= limits::LINK_SPECIFIERS_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use rustbalance_types::clock;
    use tor_linkspec::LinkSpecType;

    use super::{EncodedLinkSpec, IntroPointDesc, read, write};
    use crate::descriptor::tests::point;

    #[test]
    fn a_point_is_read_as_it_was_written_and_nothing_else_is() {
        let point = point(7);
        let text = write(&point).expect("it has few link specifiers");
        let again = read(&text).expect("it was just written");
        assert_eq!(write(&again).as_ref(), Some(&text));
        assert_eq!(again.ipt_sid_key(), point.ipt_sid_key());
        assert_eq!(again.link_specifiers(), point.link_specifiers());
        assert!(read(&text[..text.len() - 4]).is_none(), "it is cut off");
        assert!(read(&format!("{text}AAAA")).is_none(), "there is more");
        assert!(read("what?").is_none());
        let long = EncodedLinkSpec::new(LinkSpecType::from(99), vec![0; 200]);
        let large = IntroPointDesc::builder()
            .link_specifiers(vec![long])
            .ipt_kp_ntor(*point.ipt_ntor_key())
            .kp_hs_ipt_sid(point.ipt_sid_key().clone())
            .kp_hss_ntor(point.svc_ntor_key().clone())
            .build()
            .expect("every field is set");
        let text = write(&large).expect("EXTEND2 has room for it");
        assert!(read(&text).is_none(), "it would take room from the other nodes' points");
    }

    #[test]
    fn a_point_that_no_descriptor_can_hold_is_refused() {
        use crate::descriptor::tests::keys;
        use crate::descriptor::{DescriptorError, Offer, build};
        // u = 2 is on the twist of Curve25519.
        let good = point(7);
        let twisted = std::array::from_fn(|at| if at == 0 { 2 } else { 0 });
        let bad = super::IntroPointDesc::builder()
            .link_specifiers(good.link_specifiers().to_vec())
            .ipt_kp_ntor(*good.ipt_ntor_key())
            .kp_hs_ipt_sid(good.ipt_sid_key().clone())
            .kp_hss_ntor(<super::curve25519::PublicKey as From<[u8; 32]>>::from(twisted).into())
            .build()
            .expect("every field is set");
        assert!(read(&write(&bad).expect("it has few link specifiers")).is_none());
        let points = [(0, good), (1, bad)];
        let offer = Offer { congestion_control: None };
        let params = Default::default();
        let now = clock::wall();
        let built = build(&keys(), &points, 7, &offer, &params, now, &mut rand::rng());
        assert!(matches!(built, Err(DescriptorError::Encode(_))), "{built:?}");
    }
}
