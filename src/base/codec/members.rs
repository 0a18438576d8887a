//! Extracts the ensemble configuration from a reconfig transaction. This is all that Zab needs to know about
//! transactions.

use tree::txn::TxnOp;
use zab::config::EnsembleConfig;

use crate::txn;

/// Offset of the type in an encoded transaction, after session, cxid, zxid and time.
const TYPE_AT: usize = 28;

/// The transaction type that carries a configuration.
const RECONFIG: i32 = 16;

/// Returns the configuration in `entry`, if it is a reconfig transaction.
pub fn read_config(entry: &[u8]) -> Option<EnsembleConfig> {
    // This runs for every proposal and almost none is a reconfig, so check the type before decoding.
    let txn_type = i32::from_be_bytes(*entry.get(TYPE_AT..)?.first_chunk()?);
    if txn_type != RECONFIG {
        return None;
    }

    let TxnOp::Reconfig(set) = txn::decode(entry, None).ok()?.op else {
        return None;
    };
    let text = str::from_utf8(set.data.as_deref()?).ok()?;
    EnsembleConfig::parse(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testdata;

    #[test]
    fn only_a_reconfig_carries_a_configuration() {
        let (_, packet) = testdata::from_leader()
            .into_iter()
            .find(|(name, _)| *name == "q15_PROPOSAL_reconfig")
            .unwrap();

        // A packet starts with its type, zxid and data length, and a transaction with its session and cxid.
        const PACKET_HEAD_LEN: usize = 16;
        const ZXID_AT: usize = 12;
        let entry = &packet[PACKET_HEAD_LEN..];
        let config = read_config(entry).unwrap();
        assert_eq!(
            config.version(),
            u64::from_be_bytes(*entry[ZXID_AT..].first_chunk().unwrap()),
            "its version is its zxid"
        );
        assert!(!config.members().is_empty());
        assert!(testdata::entries().iter().all(|entry| read_config(entry).is_none()));
        assert_eq!(read_config(b"short"), None);
    }
}
