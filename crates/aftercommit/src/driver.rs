//! What a new store, or aftercommit's own program, needs beyond the application's API. **This module is exempt from semver.**
//!
//! Each part of the library has such a module, and any release may change them:
//!
//! | Module | Contents |
//! |---|---|
//! | [`inbox::driver`](crate::inbox::driver) | The inbox's store traits, their types, and the adapters of handler functions |
//! | [`outbox::driver`](crate::outbox::driver) | The types that a relay exchanges with its store |
//! | [`core::driver`](crate::core::driver) | The helpers that the broker and store crates share |
//! | `sql::driver`, `admin::driver`, and that of a broker | What the program, the lab and the tests use of those crates |

pub use crate::connect::{PRODUCTS, Product, product_of};
pub use crate::service::defaults::adapt_topic;
pub use crate::service::program::{ConsumerFactory, Program};
