//! The macro with which the module of each command names the type of its reply.

/// Implements [`Ask`] for a command, given its [`Reply`] variant. Pass `any` if the command has several possible
/// variants.
macro_rules! impl_ask {
    ($command:ty, $variant:ident($answer:ty)) => {
        impl $crate::Ask for $command {
            type Answer = $answer;

            fn answer(reply: $crate::Reply) -> Option<$answer> {
                if let $crate::Reply::$variant(answer) = reply { Some(answer) } else { None }
            }
        }
    };
    ($command:ty, Done) => {
        impl $crate::Ask for $command {
            type Answer = ();

            fn answer(reply: $crate::Reply) -> Option<()> {
                (reply == $crate::Reply::Done).then_some(())
            }
        }
    };
    ($command:ty, any) => {
        impl $crate::Ask for $command {
            type Answer = $crate::Reply;

            fn answer(reply: $crate::Reply) -> Option<$crate::Reply> {
                Some(reply)
            }
        }
    };
}

pub(crate) use impl_ask;
