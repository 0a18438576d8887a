//! The configuration in a transaction, for the protocol: the only thing about transactions that it has to know.

use tree::txn::TxnOp;
use zab::config::EnsembleConfig;

use crate::txn;

/// Where a transaction's type stands in its entry, behind session, cxid, zxid and time.
const TYPE_AT: usize = 28;

/// The type of those that carry a configuration.
const RECONFIG: i32 = 16;

/// The configuration that an entry carries, if it carries one.
pub fn read_config(entry: &[u8]) -> Option<EnsembleConfig> {
    // Asked of every proposal, and almost never so.
    if entry.get(TYPE_AT..)?.first_chunk() != Some(&RECONFIG.to_be_bytes()) {
        return None;
    }
    let TxnOp::Reconfig(set) = txn::decode(entry, None).ok()?.op else { return None };
    EnsembleConfig::parse(str::from_utf8(set.data.as_deref()?).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testdata;

    #[test]
    fn the_captured_reconfiguration_carries_its_members_and_nothing_else_does() {
        let (_, packet) =
            testdata::from_leader().into_iter().find(|(name, _)| *name == "q15_PROPOSAL_reconfig").unwrap();
        // Type, zxid, and the length of the data stand before the entry.
        let entry = &packet[16..];
        let config = read_config(entry).unwrap();
        assert_eq!(
            config.version(),
            u64::from_be_bytes(*entry[12..].first_chunk().unwrap()),
            "its version is its zxid"
        );
        assert!(!config.members().is_empty());
        assert!(testdata::entries().iter().all(|entry| read_config(entry).is_none()));
        assert_eq!(read_config(b"short"), None);
    }
}
