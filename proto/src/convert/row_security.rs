//! The flags and policies of row-level security.

use super::{ConvertError, convert_all, into_all, required};
use crate::ids::RoleId;
use crate::row_security::{Policy, PolicyCommand, RowSecurity};
use crate::wire;

impl From<RowSecurity> for wire::RowSecurity {
    fn from(security: RowSecurity) -> Self {
        Self { is_enabled: security.is_enabled, is_forced: security.is_forced, policies: into_all(security.policies) }
    }
}

impl TryFrom<wire::RowSecurity> for RowSecurity {
    type Error = ConvertError;

    fn try_from(wire: wire::RowSecurity) -> Result<Self, ConvertError> {
        Ok(Self { is_enabled: wire.is_enabled, is_forced: wire.is_forced, policies: convert_all(wire.policies)? })
    }
}

impl From<Policy> for wire::RowPolicy {
    fn from(policy: Policy) -> Self {
        let Policy { oid, name, command, is_permissive, roles, using, check } = policy;
        let roles = roles.into_iter().map(|role| role.0).collect();
        Self { oid, name, command: command as u32, is_permissive, roles, using, check }
    }
}

impl TryFrom<wire::RowPolicy> for Policy {
    type Error = ConvertError;

    fn try_from(wire: wire::RowPolicy) -> Result<Self, ConvertError> {
        let wire::RowPolicy { oid, name, command, is_permissive, roles, using, check } = wire;
        let command = PolicyCommand::ALL.into_iter().find(|known| *known as u32 == command);
        let command = required(command, "command of a policy")?;
        Ok(Self { oid, name, command, is_permissive, roles: roles.into_iter().map(RoleId).collect(), using, check })
    }
}
