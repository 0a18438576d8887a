//! The tables of `counts` and `relate`. That of `assess` is tested on real files, in `data_dir`.

use ids::{Epoch, Zxid};

use super::*;

const ORDINARY: EnsembleId = EnsembleId::new(0x1234_5678_9abc_def0);
const UNRELATED: EnsembleId = EnsembleId::new(0x0fed_cba9_8765_4321);
const EARLY: Epoch = Epoch::new(3);
const LATE: Epoch = Epoch::new(100_000);

fn recovery_seed_of(earlier: EnsembleId) -> EnsembleId {
    let epochs = Epochs {
        accepted: EARLY,
        current: EARLY,
        origin: DataOrigin::Decided(earlier),
    };
    epochs.recovered(EARLY, 7).seed().unwrap()
}

fn restore_seed() -> EnsembleId {
    Epochs::restored(Zxid::new(EARLY, 1), 7, EARLY).seed().unwrap()
}

fn after_first_term(seed: EnsembleId) -> EnsembleId {
    seed.with_random_bits(EnsembleId::new(9))
}

#[test]
fn each_standing_counts_on_the_listed_occasions() {
    let seed = recovery_seed_of(ORDINARY);
    let under = |id| Occasion {
        leader: DataOrigin::Decided(id),
        may_found: true,
        ..Occasion::default()
    };
    let occasions = [
        ('a', Occasion::default()),
        (
            'b',
            Occasion {
                may_found: true,
                ..Occasion::default()
            },
        ),
        ('c', under(ORDINARY)),
        (
            'd',
            Occasion {
                is_leader_unused: true,
                ..under(ORDINARY)
            },
        ),
        (
            'e',
            Occasion {
                is_unopposed: true,
                ..under(ORDINARY)
            },
        ),
        ('f', under(seed)),
        ('g', under(after_first_term(seed))),
    ];
    let table = [
        (Standing::Intact, "abcdefg"),
        (Standing::Founder, "abcdefg"),
        (Standing::Blank, "bdf"),
        (Standing::Pledged(seed), "fg"),
        (Standing::Seed(seed), "abf"),
        (Standing::Copied, "e"),
        (Standing::Damaged(Damage::Repaired), ""),
        (Standing::Replaced(Sid::new(1)), ""),
    ];
    for (standing, expected) in table {
        for (name, occasion) in occasions {
            assert_eq!(
                standing.counts(occasion),
                expected.contains(name),
                "{standing:?}, {name}"
            );
        }
    }
}

#[test]
fn each_pair_of_lineages_has_the_listed_relation() {
    let decided = |id, epoch| Lineage::new(DataOrigin::Decided(id), epoch);
    let tentative = |id, epoch| Lineage::new(DataOrigin::Tentative(id), epoch);
    let without_id = |epoch| Lineage::new(DataOrigin::Unknown, epoch);
    let original = decided(ORDINARY, EARLY);
    let seed = decided(restore_seed(), LATE);
    let restored = decided(after_first_term(restore_seed()), LATE);
    let survivor = decided(recovery_seed_of(ORDINARY), LATE);
    let successor = decided(after_first_term(recovery_seed_of(ORDINARY)), LATE);
    let other_successor = decided(after_first_term(recovery_seed_of(UNRELATED)), LATE);

    let table = [
        (original, decided(ORDINARY, LATE), Relation::Same, Relation::Same),
        (original, tentative(ORDINARY, LATE), Relation::Same, Relation::Same),
        (
            original,
            tentative(UNRELATED, EARLY),
            Relation::Unknown,
            Relation::Unknown,
        ),
        (original, without_id(LATE), Relation::Unknown, Relation::Unknown),
        (original, decided(UNRELATED, LATE), Relation::Foreign, Relation::Foreign),
        (original, restored, Relation::Foreign, Relation::Foreign),
        (original, survivor, Relation::Foreign, Relation::Foreign),
        (original, successor, Relation::Successor, Relation::Foreign),
        (original, other_successor, Relation::Foreign, Relation::Foreign),
        (seed, restored, Relation::FromOurSeed, Relation::OurSeed),
        (
            restored,
            without_id(EARLY),
            Relation::BeforeOurRestore,
            Relation::RestoredSince,
        ),
        (restored, without_id(LATE), Relation::Unknown, Relation::Unknown),
        (
            restored,
            without_id(Epoch::default()),
            Relation::Unknown,
            Relation::Unknown,
        ),
    ];
    for (ours, theirs, forwards, backwards) in table {
        assert_eq!(relate(ours, theirs), forwards, "{ours:?}, {theirs:?}");
        assert_eq!(relate(theirs, ours), backwards, "{theirs:?}, {ours:?}");
    }
}

#[test]
fn a_promise_ends_no_standing_and_a_leaders_history_ends_that_of_a_copy() {
    let promised = Epochs {
        accepted: LATE,
        current: EARLY,
        origin: DataOrigin::Decided(ORDINARY),
    };
    let adopted = Epochs {
        current: LATE,
        ..promised
    };
    let damaged = Standing::Damaged(Damage::ShortLog);
    assert_eq!(Standing::Copied.after_saving(promised, false), Standing::Copied);
    assert_eq!(Standing::Copied.after_saving(adopted, false), Standing::Intact);
    assert_eq!(damaged.after_saving(adopted, false), damaged);
    assert_eq!(damaged.after_saving(adopted, true), Standing::Intact);
}
