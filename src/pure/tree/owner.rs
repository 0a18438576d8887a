//! Decodes a znode's kind from its 64-bit `ephemeralOwner` (ZooKeeper's `EphemeralType`).
//!
//! The stored value never changes after creation. Its meaning depends on two settings, which must be the same on all
//! members. The sets of containers and TTL nodes are kept by the tree.

/// The stored owner of every container.
pub const CONTAINER: i64 = i64::MIN;
/// The longest TTL in milliseconds (40 bits).
pub const TTL_MAX_MS: i64 = 0xff_ffff_ffff;

const EXTENDED_MASK: u64 = 0xff00_0000_0000_0000;
/// Bits 40 to 55 of an extended owner select the feature. The only one is 0, for TTL.
const FEATURE_MASK: u64 = 0x00ff_ff00_0000_0000;

/// The kind of node that an owner value denotes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Owner {
    /// A persistent node.
    None,
    /// An ephemeral node, owned by this session.
    Session(i64),
    /// A container, which is deleted after its last child.
    Container,
    /// A TTL node, which is deleted once it has no children and its data is older than this many milliseconds.
    Ttl(i64),
}

/// Which extended owner types are enabled. All are off by default, as in ZooKeeper.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OwnerRules {
    /// `extendedTypesEnabled`: enables TTL nodes. If off, a TTL owner is treated as a session id.
    pub extended_types: bool,
    /// `emulate353TTLNodes`: with extended types, every negative owner except the container marker is a TTL in the
    /// 3.5.3 layout.
    pub emulate_353: bool,
}

impl OwnerRules {
    /// Decodes a stored owner. A reserved extended feature, which is an error in ZooKeeper, is treated as a session id.
    pub fn classify(self, stored: i64) -> Owner {
        if stored == 0 {
            Owner::None
        } else if stored == CONTAINER {
            Owner::Container
        } else if self.extended_types && self.has_ttl_layout(stored) {
            // In both layouts, ZooKeeper reads the TTL from the low 40 bits.
            Owner::Ttl(stored & TTL_MAX_MS)
        } else {
            Owner::Session(stored)
        }
    }

    /// Returns whether `stored` has the layout of a TTL: that of 3.5.3 if it is emulated, or the current one.
    #[inline]
    fn has_ttl_layout(self, stored: i64) -> bool {
        if self.emulate_353 && stored < 0 {
            return true;
        }
        let bits = stored as u64;
        bits & EXTENDED_MASK == EXTENDED_MASK && bits & FEATURE_MASK == 0
    }

    /// Encodes `ttl_ms`, which prep has validated, as an owner. The 3.5.3 layout is never written.
    pub(crate) fn ttl_owner(self, ttl_ms: i64) -> i64 {
        (EXTENDED_MASK as i64) | (ttl_ms & TTL_MAX_MS)
    }

    /// Returns the owner as clients see it: a session id or 0.
    pub(crate) fn visible_owner(self, stored: i64) -> i64 {
        match self.classify(stored) {
            Owner::Session(session) => session,
            Owner::None | Owner::Container | Owner::Ttl(_) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_are_classified() {
        let basic = OwnerRules::default();
        let extended = OwnerRules {
            extended_types: true,
            emulate_353: false,
        };
        let emulating = OwnerRules {
            extended_types: true,
            emulate_353: true,
        };

        assert_eq!(extended.classify(0), Owner::None);
        assert_eq!(extended.classify(CONTAINER), Owner::Container);
        assert_eq!(emulating.classify(CONTAINER), Owner::Container);

        let ttl = extended.ttl_owner(5000);
        assert_eq!(ttl as u64, 0xff00_0000_0000_1388);
        assert_eq!(extended.classify(ttl), Owner::Ttl(5000));
        assert_eq!(extended.visible_owner(ttl), 0);
        assert_eq!(
            basic.classify(ttl),
            Owner::Session(ttl),
            "without extended types it is a plain owner"
        );
        assert_eq!(emulating.classify(i64::MIN | 7), Owner::Ttl(7));
        assert_eq!(emulating.classify(emulating.ttl_owner(7)), Owner::Ttl(7));
        assert_eq!(
            extended.classify(0x0100_0000_0000_0001),
            Owner::Session(0x0100_0000_0000_0001)
        );
    }
}
