//! Answers the calls about tokens.

use super::{Admin, Failure, accepted};
use farshore_types::{Control, Role, SharedBody, Token, TokenId};
use farshore_wire::admin::AdminAnswer;

impl Admin<'_> {
    /// Adds a token whose root is the directory at its `subdir` now. The caller has found a root that lies in a part.
    pub(super) async fn add_token(&self, mut token: Token) -> Result<AdminAnswer, Failure> {
        if self.token(token.id)?.is_some_and(|known| known.hash == token.hash) {
            return Ok(AdminAnswer::Done);
        }
        if self.state.header()?.zones.is_none() || !token.grant.is_confined() {
            token.grant.root = self.directory_at("--subdir", &token.subdir, "make the directory first")?;
        }
        accepted(self.shared_log.propose(SharedBody::Control(Control::AddToken(token))).await?)
    }

    pub(super) async fn revoke_token(&self, id: TokenId) -> Result<AdminAnswer, Failure> {
        if self.state.role()?.is_primary() && self.token(id)?.is_none() {
            return Ok(AdminAnswer::Done);
        }
        if !self.config.zone().is_first() {
            self.shared_log.link.revoke(id).await?;
            return Ok(AdminAnswer::Done);
        }
        accepted(self.shared_log.propose(SharedBody::Control(Control::RevokeToken { id })).await?)
    }

    pub(super) fn tokens(&self) -> Result<AdminAnswer, Failure> {
        let tokens = self.state.read(farshore_meta::tokens)?;
        let age_seconds = match self.state.role()? {
            Role::Primary | Role::Frozen => Some(0.0),
            _ => {
                let upstream = self.observations.upstream().clone();
                upstream.map(|status| (self.host.boot_us().saturating_sub(status.heard_us) + status.behind_us) as f64 / 1e6)
            }
        };
        Ok(AdminAnswer::Tokens { tokens, age_seconds })
    }

    fn token(&self, id: TokenId) -> Result<Option<Token>, Failure> {
        Ok(self.state.read(|kv| farshore_meta::token(kv, id))?)
    }
}
