//! The authorization that a method's row requires. It runs in front of the services, so that none can omit it.

use quorate_api::Error;

use crate::methods::Permission;
use crate::state::call::Call;
use crate::state::store::Store;

pub(super) async fn authorize(store: &Store, call: &Call, permission: Permission) -> Result<(), Error> {
    if matches!(permission, Permission::Root | Permission::Repairer | Permission::CurrentRoot) {
        store.reader(call).catch_up_with_followers().await;
    }
    let permissions = store.permissions(call);
    match permission {
        Permission::ByHandler => Ok(()),
        Permission::User => permissions.require_user().await,
        Permission::Repairer if store.access().repair().knows(&call.credentials) => Ok(()),
        Permission::Root | Permission::Repairer => permissions.require_root().await,
        Permission::CurrentRoot => {
            // A lagging member may not know yet that authentication is enabled.
            if store.auth().is_enabled() || !store.health().has_read_index() || store.health().known_lag() > 0 {
                store.reader(call).linearizable().await?;
            }
            permissions.require_root().await
        }
    }
}
