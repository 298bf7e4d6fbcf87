//! Selecting this package gives dependencies the features that they have in a test of the whole workspace, so that
//! a test of one crate does not build them again.
