//! Tests of creating executors, and of the choice of their drivers.

use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

use super::*;
use crate::tests::{fail_on_hang, plan};

mod glommio {
    use super::*;

    #[test]
    fn auto_uses_glommio_only_for_a_polling_executor_of_an_explicit_layout() {
        let chosen = |layout, spin_us| {
            let planned = plan(Pin::Anywhere, spin_us);
            // Other tests share the user's locked memory, and a brief shortage would change the choice.
            let create = DriverState::new_waiting_for_memory;
            let executor = Executor::first_available(&planned, &layout, None, create).unwrap();
            executor.driver()
        };

        assert_eq!(chosen(Layout::Explicit(Vec::new()), 100), Driver::Glommio);
        assert_eq!(chosen(Layout::Explicit(Vec::new()), 0), Driver::Uring);
        assert_eq!(chosen(Layout::Dedicated, 100), Driver::Uring);
        assert_eq!(chosen(Layout::Auto, 100), Driver::Uring);
    }

    /// Regression: without root, the rings of ended executors used up the default 8 MiB of locked memory on Linux 6.18.
    #[test]
    fn executors_can_be_created_in_quick_succession() {
        fail_on_hang(|| {
            // This capability exempts root from the limit. Only this thread loses it.
            let mut sets = capabilities(None).unwrap();
            sets.effective.remove(CapabilitySet::IPC_LOCK);
            set_capabilities(None, sets).unwrap();

            for _ in 0..64 {
                let executor = Executor::new(Some(Driver::Glommio)).unwrap();
                assert_eq!(executor.driver(), Driver::Glommio);
            }
        });
    }
}
