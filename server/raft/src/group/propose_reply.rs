//! The leader's response to a forwarded command. On the wire it is one flat enum: [`AppliedProposal`] first, followed by the
//! variants of [`ProposeError`].

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, DeserializeSeed, EnumAccess, VariantAccess, value},
    ser::{self, SerializeTuple},
};

use super::propose::AppliedProposal;
use crate::error::ProposeError;

#[derive(Debug)]
pub(crate) struct ProposeReply(pub Result<AppliedProposal, ProposeError>);

impl Serialize for ProposeReply {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let mut bytes = match &self.0 {
            Ok(proposal) => {
                return out.serialize_newtype_variant("ProposeReply", 0, "Ok", proposal);
            }
            Err(error) => postcard::to_vec(error).map_err(ser::Error::custom)?,
        };
        // The first byte is the variant's number.
        bytes[0] += 1;
        let mut out = out.serialize_tuple(bytes.len())?;
        bytes.iter().try_for_each(|it| out.serialize_element(it))?;
        out.end()
    }
}

impl<'de> Deserialize<'de> for ProposeReply {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_enum("ProposeReply", &[], ProposeReplyVisitor)
    }
}

struct ProposeReplyVisitor;

impl<'de> de::Visitor<'de> for ProposeReplyVisitor {
    type Value = ProposeReply;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the answer to a command")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, reply: A) -> Result<ProposeReply, A::Error> {
        Ok(ProposeReply(match reply.variant::<u32>()? {
            (0, fields) => Ok(fields.newtype_variant()?),
            (number, fields) => {
                let error =
                    value::EnumAccessDeserializer::new(IndexedVariantAccess(number - 1, fields));
                Err(ProposeError::deserialize(error)?)
            }
        }))
    }
}

/// A variant whose number has been read, and its unread fields.
struct IndexedVariantAccess<F>(u32, F);

impl<'de, F: VariantAccess<'de>> EnumAccess<'de> for IndexedVariantAccess<F> {
    type Error = F::Error;
    type Variant = F;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, F), F::Error> {
        let name = seed.deserialize(value::U32Deserializer::new(self.0))?;
        Ok((name, self.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_bytes_of_the_first_release() {
        use ProposeError::*;
        let (a, b) = (|| "a".to_owned(), || "b".to_owned());
        let rejected = krakend_domain::CommandError::JoinTokenUnknown;
        let rejected_bytes = postcard::to_vec(&(1_u8, 99_u8, &rejected)).expect("encoded");
        let cases: [(_, &[u8]); _] = [
            (
                Rejected {
                    index: 99,
                    rejected,
                },
                &rejected_bytes,
            ),
            (NoLeader, &[2]),
            (Indeterminate { reason: a() }, &[3, 1, b'a']),
            (Stopped, &[4]),
            (TooLarge { bytes: 2, limit: 1 }, &[5, 2, 1]),
            (ClockOff { off: a() }, &[6, 1, b'a']),
            (FeatureLevel { needs: 2, is: 1 }, &[7, 2, 1]),
            (
                NotSupported {
                    level: 2,
                    manager: a(),
                },
                &[8, 2, 1, b'a'],
            ),
            (ReadOnly { reason: a() }, &[9, 1, b'a']),
            (
                SecretNotHeld {
                    secret: a(),
                    manager: b(),
                },
                &[10, 1, b'a', 1, b'b'],
            ),
            (NotBegun, &[11]),
            (CallerRevoked, &[12]),
        ];
        for (error, bytes) in cases {
            let reply = ProposeReply(Err(error));
            assert_eq!(postcard::to_vec(&reply).expect("encoded"), bytes);
            let read: ProposeReply = postcard::from_bytes(bytes).expect("decoded");
            assert_eq!(format!("{read:?}"), format!("{reply:?}"));
        }
    }
}
