//! Re-exports items under the paths that they had in `ringkeeper::answer` in earlier releases.

pub use ::output::stdout::is_output_lost as is_answer_lost;
pub use ::output::stdout::is_pipe_closed as is_reader_gone;
pub use ::output::stdout::print_line as answer;
pub use ::output::stdout::*;
