//! The replicated retention of history. The cluster retains the most that any member's flags have asked for, so one member with a wrong or
//! missing flag deletes nothing.

use bytes::{Buf, BufMut, Bytes};

use crate::backend::{Family, View};
use crate::log::MemberId;
use crate::membership::Membership;
use crate::mvcc::Error;
use crate::mvcc::rows::FORMAT;

const KEY: &[u8] = b"hr";

/// The retention that one member asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RetentionSetting {
    pub member: MemberId,
    /// 0 retains nothing.
    pub age_ms: u64,
    /// 0 is the size of the quota.
    pub bytes_max: u64,
}

impl RetentionSetting {
    pub(crate) const BYTES: usize = 24;

    pub(crate) fn encode(&self, data: &mut impl BufMut) {
        [self.member, self.age_ms, self.bytes_max].into_iter().for_each(|number| data.put_u64(number));
    }

    pub(crate) fn decode(mut data: &[u8]) -> Option<RetentionSetting> {
        (data.len() == Self::BYTES).then(|| RetentionSetting {
            member: data.get_u64(),
            age_ms: data.get_u64(),
            bytes_max: data.get_u64(),
        })
    }
}

/// The settings with an age above 0, sorted by member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RetentionSettings(Vec<RetentionSetting>);

impl RetentionSettings {
    /// # Errors
    /// A store error.
    pub fn load(view: &dyn View) -> Result<RetentionSettings, Error> {
        let Some(value) = view.get(Family::Meta, KEY)? else { return Ok(RetentionSettings::default()) };
        let decode = |body: &[u8]| body.chunks(RetentionSetting::BYTES).map(RetentionSetting::decode).collect();
        let settings = value.strip_prefix(&[FORMAT]).and_then(decode);
        settings
            .map(RetentionSettings)
            .ok_or_else(|| Error::malformed(Family::Meta, KEY, "it is not a list of retention settings"))
    }

    pub fn all(&self) -> &[RetentionSetting] {
        &self.0
    }

    /// The settings after a member has recorded its own. Those of removed members stay until then, so the retention survives the
    /// replacement of all members by ones without the flag.
    #[must_use]
    pub fn with(&self, own: RetentionSetting, membership: &Membership) -> RetentionSettings {
        let stays = |other: &RetentionSetting| {
            other.member != own.member && membership.members().any(|member| member.id == other.member)
        };
        let mut settings: Vec<RetentionSetting> = self.0.iter().copied().filter(stays).collect();
        settings.extend((own.age_ms > 0).then_some(own));
        settings.sort_unstable();
        RetentionSettings(settings)
    }

    pub(crate) fn row(&self) -> (Bytes, Bytes) {
        let mut value = vec![FORMAT];
        self.0.iter().for_each(|setting| setting.encode(&mut value));
        (Bytes::from_static(KEY), value.into())
    }
}
