//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

#![allow(non_upper_case_globals, reason = "the constants stand in for enum variants")]

use crate::java_file::FileError;

#[doc(hidden)]
impl FileError {
    pub const Foreign: FileError = FileError::BadMagic;

    pub const Cut: FileError = FileError::Truncated;
}
