//! Random commands for the model test. Many of them fail, as those of real clients do.

use quorate_api::authpb::Permission;
use quorate_api::etcdserverpb as pb;
use quorate_core::auth::Change;
use quorate_core::command::Request;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

pub fn request(random: &mut ChaCha8Rng, revision: i64) -> Request {
    let key = format!("k{}", random.random_range(0..6));
    let id = random.random_range(1..4);
    match random.random_range(0..100) {
        0..35 => {
            let (value, lease) = (random.random::<u32>().to_string().into(), id * i64::from(random.random_bool(0.4)));
            Request::Put(pb::PutRequest { key: key.into(), value, lease, ..Default::default() })
        }
        35..43 => {
            Request::DeleteRange(pb::DeleteRangeRequest { key: key.into(), range_end: "k4".into(), prev_kv: false })
        }
        43..53 => Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl: random.random_range(10..1_000) }),
        53..61 => Request::LeaseRevoke { id, expiry: None },
        61..65 => {
            Request::Compact(pb::CompactionRequest { revision: revision - random.random_range(0..4), physical: false })
        }
        _ => Request::Auth(auth(random, key)),
    }
}

fn auth(random: &mut ChaCha8Rng, key: String) -> Change {
    let mut pick = || ["root", "root", "app"][random.random_range(0..3)].to_owned();
    let (name, role, hashed_password) = (pick(), pick(), random.random::<u32>().to_string());
    match random.random_range(0..12) {
        0 | 1 => Change::AuthUserAdd(pb::AuthUserAddRequest { name, hashed_password, ..Default::default() }),
        2 => Change::AuthUserDelete(pb::AuthUserDeleteRequest { name }),
        3 => Change::AuthUserChangePassword(pb::AuthUserChangePasswordRequest {
            name,
            hashed_password,
            ..Default::default()
        }),
        4 | 5 => Change::AuthUserGrantRole(pb::AuthUserGrantRoleRequest { user: name, role }),
        6 => Change::AuthRoleAdd(pb::AuthRoleAddRequest { name: role }),
        7 => Change::AuthRoleDelete(pb::AuthRoleDeleteRequest { role }),
        8 => {
            let perm = Some(Permission { key: key.into(), ..Permission::default() });
            Change::AuthRoleGrantPermission(pb::AuthRoleGrantPermissionRequest { name: role, perm })
        }
        9 | 10 => Change::AuthEnable(pb::AuthEnableRequest {}),
        _ => Change::AuthDisable(pb::AuthDisableRequest {}),
    }
}
