//! The manifests of container images and of the layers of environments. Both clients and workers read them.

pub mod layer;
pub mod oci;
