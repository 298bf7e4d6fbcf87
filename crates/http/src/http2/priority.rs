//! The priority signals of RFC 9218, which HTTP/2 and HTTP/3 share: the `priority` field and
//! PRIORITY_UPDATE frames.

use std::collections::BTreeMap;

use portcullis_net::turns::Priority;

/// How many streams per connection can have a pending priority update.
const UPDATES: usize = 256;

/// The meaning of an empty field (RFC 9218, section 4).
pub const EMPTY: Priority = Priority {
    urgency: 3,
    incremental: false,
};

/// Applies the members of one field line to `priority`. Unknown and out-of-range members have no
/// effect.
pub fn parse(value: &[u8], mut priority: Priority) -> Priority {
    for member in value.split(|byte| *byte == b',') {
        let without_parameters = member
            .split(|byte| *byte == b';')
            .next()
            .unwrap_or_default();
        match without_parameters.trim_ascii() {
            [b'u', b'=', digit @ b'0'..=b'7'] => priority.urgency = digit - b'0',
            b"i" | b"i=?1" => priority.incremental = true,
            b"i=?0" => priority.incremental = false,
            _ => {}
        }
    }
    priority
}

/// Priority updates by stream ID. An update can arrive before its stream, and then replaces the
/// stream's `priority` field (RFC 9218, section 7).
#[derive(Default)]
pub struct PriorityUpdates(BTreeMap<u64, Priority>);

impl PriorityUpdates {
    pub fn insert(&mut self, stream: u64, priority: Priority) {
        self.0.insert(stream, priority);
        if self.0.len() > UPDATES {
            self.0.pop_first();
        }
    }

    #[inline]
    pub fn take(&mut self, stream: u64) -> Option<Priority> {
        if self.0.is_empty() {
            None
        } else {
            self.0.remove(&stream)
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reads_known_members() {
        for (value, urgency, incremental) in [
            ("", 3, false),
            ("u=0", 0, false),
            ("u=5, i", 5, true),
            ("i=?1,u=7;x=1", 7, true),
            ("u=1, i, u=2, i=?0", 2, false),
            ("u=8, i=1", 3, false),
            ("u=-1, visible, u=1.5", 3, false),
        ] {
            assert_eq!(
                parse(value.as_bytes(), EMPTY),
                Priority {
                    urgency,
                    incremental
                },
                "{value}"
            );
        }
    }

    #[test]
    fn keeps_the_updates_of_the_newest_streams() {
        let mut updates = PriorityUpdates::default();
        (0..=UPDATES as u64).for_each(|stream| updates.insert(stream, EMPTY));
        assert_eq!(
            [0, 1, 1].map(|stream| updates.take(stream)),
            [None, Some(EMPTY), None]
        );
    }

    proptest! {
        #[test]
        fn any_value_has_a_valid_urgency(value in "[ui=?0-9,; \\PC]{0,20}") {
            prop_assert!(parse(value.as_bytes(), EMPTY).urgency <= 7);
        }
    }
}
