//! Finds a typed cause in a chain of errors.

use std::error::Error;
use std::io;

/// Unlike a walk along `source`, this also looks at the error that an `io::Error` wraps.
pub(crate) fn find_cause<'e, E: Error + 'static>(
    error: &'e (dyn Error + 'static),
) -> Option<&'e E> {
    let mut chain = std::iter::successors(Some(error), |&current| {
        match current.downcast_ref::<io::Error>() {
            Some(wrapper) => wrapper.get_ref().map(|it| it as &(dyn Error + 'static)),
            None => current.source(),
        }
    });
    chain.find_map(|it| it.downcast_ref())
}
