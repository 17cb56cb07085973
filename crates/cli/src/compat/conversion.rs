//! Implements clap's traits for the *released* argument types, which are frozen because they belong
//! to the library's API. Each has a *current* counterpart that the program uses, and that may have
//! *newer* flags and subcommands. The counterpart parses the command line, and the result is
//! converted to the released type.

use clap::error::ErrorKind;
use clap::{ArgMatches, Command, FromArgMatches};

/// A released argument type. It has a subset of its current counterpart's flags and subcommands.
pub(super) trait Released: Clone {
    /// The counterpart in [`crate::args`].
    type Current: FromArgMatches;

    /// The names of the direct subcommands that the released type can hold.
    const SUBCOMMANDS: &[&str] = &[];

    /// Converts from the current type, dropping newer flags. Returns `None` for a newer subcommand.
    fn from_current(current: Self::Current) -> Option<Self>;

    /// Converts to the current type. Newer flags get their defaults.
    fn into_current(self) -> Self::Current;
}

/// Converts `current`, which was parsed from `matches`, to the released type. For a newer
/// subcommand, returns the error that clap gives for an unknown subcommand.
pub(super) fn convert<T: Released>(
    current: T::Current,
    matches: &ArgMatches,
) -> Result<T, clap::Error> {
    T::from_current(current).ok_or_else(|| {
        let path = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
        let newer = path.map(|(name, _)| name).find(|name| !T::SUBCOMMANDS.contains(name));
        let text = format!("the subcommand '{}' wasn't recognized", newer.unwrap_or_default());
        clap::Error::raw(ErrorKind::InvalidSubcommand, text)
    })
}

/// Adds the subcommands of the released type `T` to `parent`. Takes their definitions from
/// `augment`, which adds all subcommands of the current type. Newer subcommands are left out,
/// because a program that flattens `T` into its own enum may use their names.
pub(super) fn add_subcommands<T: Released>(
    parent: Command,
    augment: fn(Command) -> Command,
) -> Command {
    let current = augment(Command::new(""));
    let released = current.get_subcommands().filter(|sub| T::SUBCOMMANDS.contains(&sub.get_name()));
    // Without a display order, a subcommand is listed after those that `parent` has.
    parent.subcommands(released.map(|sub| sub.clone().display_order(None)))
}

/// Implements `clap::FromArgMatches` and the named trait for a [`Released`] type.
macro_rules! implement {
    (Args for $released:ty) => {
        implement!(FromArgMatches for $released);

        impl clap::Args for $released {
            fn group_id() -> Option<clap::Id> {
                <Self as Released>::Current::group_id()
            }

            fn augment_args(command: clap::Command) -> clap::Command {
                <Self as Released>::Current::augment_args(command)
            }

            fn augment_args_for_update(command: clap::Command) -> clap::Command {
                <Self as Released>::Current::augment_args_for_update(command)
            }
        }
    };
    (Subcommand for $released:ty) => {
        implement!(FromArgMatches for $released);

        impl clap::Subcommand for $released {
            fn augment_subcommands(parent: clap::Command) -> clap::Command {
                let augment = <Self as Released>::Current::augment_subcommands;
                $crate::compat::conversion::add_subcommands::<Self>(parent, augment)
            }

            fn augment_subcommands_for_update(parent: clap::Command) -> clap::Command {
                let augment = <Self as Released>::Current::augment_subcommands_for_update;
                $crate::compat::conversion::add_subcommands::<Self>(parent, augment)
            }

            fn has_subcommand(name: &str) -> bool {
                Self::SUBCOMMANDS.contains(&name)
            }
        }
    };
    (FromArgMatches for $released:ty) => {
        impl clap::FromArgMatches for $released {
            fn from_arg_matches(matches: &clap::ArgMatches) -> Result<Self, clap::Error> {
                let current = <Self as Released>::Current::from_arg_matches(matches)?;
                $crate::compat::conversion::convert(current, matches)
            }

            fn update_from_arg_matches(
                &mut self,
                matches: &clap::ArgMatches,
            ) -> Result<(), clap::Error> {
                let mut current = self.clone().into_current();
                current.update_from_arg_matches(matches)?;
                *self = $crate::compat::conversion::convert(current, matches)?;
                Ok(())
            }
        }
    };
}

/// Declares a released enum of subcommands, and its conversions to and from the current enum.
/// Variants and fields must have the same names in both enums. Each entry has the form
/// `"subcommand" => Variant { fields }`. If the current variant has newer fields,
/// `with { field: default }` follows.
macro_rules! released_subcommands {
    ($released:ident from $current:ident {
        $($name:literal => $variant:ident { $($field:ident: $type:ty),* $(,)? }
            $(with { $($newer:ident: $default:expr),* })?,)*
    }) => {
        #[derive(Clone, Debug)]
        pub enum $released {
            $($variant { $($field: $type),* },)*
        }

        impl Released for $released {
            type Current = $current;

            const SUBCOMMANDS: &[&str] = &[$($name),*];

            fn from_current(current: $current) -> Option<Self> {
                $(if let $current::$variant { $($field,)* .. } = current {
                    return Some(Self::$variant { $($field),* });
                })*
                None
            }

            fn into_current(self) -> $current {
                match self {
                    $(Self::$variant { $($field),* } => {
                        $current::$variant { $($field,)* $($($newer: $default),*)? }
                    })*
                }
            }
        }

        implement!(Subcommand for $released);
    };
}

/// Declares a released struct whose only field is its subcommand, and its conversions to and from
/// the current struct.
macro_rules! released_parent {
    ($(#[$doc:meta])* $released:ident from $current:ident { command: $command:ty }) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        pub struct $released {
            pub command: $command,
        }

        impl Released for $released {
            type Current = $current;
            const SUBCOMMANDS: &[&str] = <$command as Released>::SUBCOMMANDS;

            fn from_current(current: $current) -> Option<Self> {
                Some(Self { command: Released::from_current(current.command)? })
            }

            fn into_current(self) -> $current {
                $current { command: self.command.into_current() }
            }
        }

        implement!(Args for $released);
    };
}

pub(super) use {implement, released_parent, released_subcommands};
