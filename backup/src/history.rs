//! The states that a restore tries, across promotions (R56). Before its promotion a cluster has only shown the states
//! of its source, and late. So that part of its history is read from the source's backups and archive.

use meridian_proto::sqlstate::SNAPSHOT_TOO_OLD;
use meridian_proto::{ClusterId, Rejection};

use crate::choose::{RecoveryTarget, RestoreSource};
use crate::flaws::RestoreAttempts;
use crate::promotions::{Promotion, Promotions};
use crate::runner::{BackupRunner, deadline, format_time, with_hint};
use crate::sources::RestoreSources;

pub(crate) struct RestoreHistory<'a> {
    runner: &'a BackupRunner,
    point: &'a RecoveryTarget,
    own: Option<ClusterId>,
    attempts: RestoreAttempts,
    /// The cluster whose history is read.
    pub cluster: ClusterId,
    /// The states of `cluster`, and then those of each source in turn. The last ones are being read.
    parts: Vec<RestoreSources<'a>>,
    /// The promotions that were not crossed yet.
    promotions: Promotions,
    /// Whether `promotions` must still be read from the first state, since this catalog does not know `cluster`.
    lacks_promotions: bool,
}

impl BackupRunner {
    /// `own` is preferred over other clusters. There is at least one state.
    pub(crate) async fn history<'a>(
        &'a self,
        point: &'a RecoveryTarget,
        own: Option<ClusterId>,
        attempts: RestoreAttempts,
    ) -> Result<RestoreHistory<'a>, Rejection> {
        let mut promotions = Promotions::of_view(&*self.cluster.confirmed_view(deadline()).await?);
        let known = point.cluster.or(own).and_then(|cluster| promotions.find(cluster));
        let Some(promotion) = known.filter(|_| point.backup.is_none()) else {
            let sources = self.sources(point.clone(), own, &attempts).await?;
            let cluster = sources.cluster();
            let mut lacks_promotions = promotions.find(cluster).is_none();
            // The backup after the time may be one that the cluster has taken as a standby, before it had a record.
            if lacks_promotions
                && point.as_of.is_some()
                && own != Some(cluster)
                && let Ok(catalog) = sources.newest_catalog().await
            {
                promotions = Promotions::of_catalog(&catalog);
                lacks_promotions = false;
            }
            let parts = vec![sources];
            return Ok(RestoreHistory {
                runner: self,
                point,
                own,
                attempts,
                cluster,
                parts,
                promotions,
                lacks_promotions,
            });
        };

        let cluster = promotion.cluster;
        let mut history = RestoreHistory {
            runner: self,
            point,
            own,
            attempts,
            cluster,
            parts: Vec::new(),
            promotions,
            lacks_promotions: false,
        };
        let begins_earlier = match point.as_of {
            Some(time) => time < promotion.time,
            None => !self.has_backups(cluster).await?,
        };
        if begins_earlier {
            history.cross(promotion).await?;
        }
        if history.parts.is_empty() {
            history.open(cluster).await?;
        }
        Ok(history)
    }

    async fn has_backups(&self, cluster: ClusterId) -> Result<bool, Rejection> {
        let listed = self.list().await?;
        Ok(listed.backups.iter().any(|(_, backup)| backup.cluster == cluster)
            || listed.unreadable.iter().any(|((owner, _), _)| *owner == cluster))
    }
}

impl RestoreHistory<'_> {
    /// The backups that a cluster has taken as a standby come after all states of its source.
    pub async fn next(&mut self) -> Result<Option<RestoreSource>, Rejection> {
        while let Some(part) = self.parts.last_mut() {
            let promotion = self.promotions.find(part.cluster());
            if let Some(promotion) = promotion
                && self.point.backup.is_none()
                && self.point.as_of.is_none()
                && !part.has_state_since(promotion.time)
            {
                self.cross(promotion).await?;
                continue;
            }
            let Some(source) = part.next().await? else {
                self.parts.pop();
                if self.point.as_of.is_some() {
                    break;
                }
                continue;
            };
            if let Some(source) = self.admit(source).await? {
                return Ok(Some(source));
            }
        }
        Ok(None)
    }

    /// Returns the error of a state, unless it is one of reach and the archive may do better.
    pub fn pass_over(&self, rejection: Rejection) -> Result<(), Rejection> {
        match self.parts.last() {
            Some(part) => part.pass_over(rejection),
            None => Err(rejection),
        }
    }

    /// `None` if the requested time lies before the promotion of the state's cluster, whose source is read instead.
    async fn admit(&mut self, mut source: RestoreSource) -> Result<Option<RestoreSource>, Rejection> {
        let cluster = source.backup.cluster;
        if cluster != self.cluster {
            let notice = format!("the state comes from cluster {cluster}, which was the source before a promotion");
            source.notices.push(notice);
        }
        if std::mem::take(&mut self.lacks_promotions) {
            self.promotions = Promotions::of_catalog(&source.catalog);
        }

        let Some(promotion) = self.promotions.find(cluster) else { return Ok(Some(source)) };
        if self.point.as_of.is_none_or(|time| time >= promotion.time) {
            return Ok(Some(source));
        }
        if self.point.backup.is_none() {
            return self.cross(promotion).await.map(|()| None);
        }
        source.warnings.push(format!(
            "{}, so the backup has only what it showed then, which may be much older",
            describe(promotion)
        ));
        Ok(Some(source))
    }

    /// Goes on with the promoted cluster's source, or with an earlier source if that one has nothing to give.
    async fn cross(&mut self, mut promotion: Promotion) -> Result<(), Rejection> {
        loop {
            self.promotions.keep_before(promotion);
            let earlier = self.promotions.find(promotion.source);
            let is_earlier = earlier.zip(self.point.as_of).is_some_and(|(earlier, time)| time < earlier.time);
            if !is_earlier && self.runner.has_backups(promotion.source).await? {
                return self.open(promotion.source).await;
            }
            match (earlier, self.point.as_of) {
                (Some(earlier), _) if is_earlier || self.point.as_of.is_none() => promotion = earlier,
                (_, None) => return Ok(()),
                (_, Some(time)) => {
                    let reason = format!("{}, whose backups are in no store here", describe(promotion));
                    let message = format!("cannot restore to {}: {reason}", format_time(time));
                    let hint = "Make the source's store the restore.url. A named backup of the promoted cluster gives \
                                what it showed at that time.";
                    return Err(with_hint(SNAPSHOT_TOO_OLD, message, hint.to_owned()));
                }
            }
        }
    }

    async fn open(&mut self, cluster: ClusterId) -> Result<(), Rejection> {
        let point = RecoveryTarget { cluster: Some(cluster), ..self.point.clone() };
        self.parts.push(self.runner.sources(point, self.own, &self.attempts).await?);
        Ok(())
    }
}

fn describe(Promotion { cluster, source, time }: Promotion) -> String {
    format!("until {}, cluster {cluster} was a standby of cluster {source}", format_time(time))
}
