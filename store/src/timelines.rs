//! The timelines that have announced themselves in a store, under `cluster/timelines/point` (R44).

use meridian_proto::sqlstate::UNDEFINED_FILE;
use meridian_proto::timeline::{CatalogTimeline, StoreTimelines, TimelinePoint};
use meridian_proto::{ClusterId, Rejection, wire};
use object_store::path::Path;

use crate::store::BlobStore;

/// Seconds for which an announcement outlives its successor. A listing is not atomic, and must not miss both.
const OVERLAP_SECONDS: i64 = 30;
/// Start of the name of an empty file by which a copy says that it has forked. The copy's point follows.
const FORK_PREFIX: &str = "fork-";

#[derive(Clone, Copy)]
struct Announcement {
    point: TimelinePoint,
    /// Seconds since 1970, by the store's clock.
    written: i64,
}

impl BlobStore {
    /// Tells the cluster's copies that this timeline needs its objects.
    pub async fn announce(&self, cluster: ClusterId, timeline: &CatalogTimeline) -> Result<(), Rejection> {
        self.write_unencrypted(&path_of(cluster, timeline.tip()), &wire::CatalogTimeline::from(timeline)).await
    }

    /// Reads the other timelines, and deletes outdated announcements of the own one. `confirmed` is awaited after the
    /// listing, so that a recent announcement of another node of this cluster does not look foreign.
    pub async fn timelines(
        &self,
        cluster: ClusterId,
        confirmed: impl Future<Output = Result<CatalogTimeline, Rejection>>,
    ) -> Result<StoreTimelines, Rejection> {
        let mut listed = Vec::new();
        self.list(&directory(cluster), |file| {
            let point = file.location.filename().and_then(TimelinePoint::parse);
            listed.extend(point.map(|point| Announcement { point, written: file.last_modified.timestamp() }));
        })
        .await?;
        let (own, mut others) = (confirmed.await?, Vec::new());
        for tip in own.foreign_tips(listed.iter().map(|announcement| announcement.point)) {
            match self.read_framed::<wire::CatalogTimeline>(&path_of(cluster, tip)).await {
                // An announcement that has just been replaced says nothing about its fork, so everything is shared.
                Err(rejection) if rejection.sqlstate() == UNDEFINED_FILE => others.push(own.clone()),
                read => others.push(CatalogTimeline::from(&read?)),
            }
        }
        listed.retain(|announcement| own.contains(announcement.point));
        for point in outdated(&listed) {
            // A store that forbids deletions still takes backups.
            if self.delete(&path_of(cluster, point)).await.is_err() {
                break;
            }
        }
        Ok(StoreTimelines { own, others })
    }

    /// Tells the cluster's standbys that the timeline of `point` has left another one.
    pub async fn note_fork(&self, cluster: ClusterId, point: TimelinePoint) -> Result<(), Rejection> {
        self.write_empty(&directory(cluster).join(format!("{FORK_PREFIX}{point}"))).await
    }

    /// Whether the store shows several timelines of a cluster, or one that has passed `point` by. It changes nothing,
    /// and needs no catalog of that cluster.
    pub async fn has_other_timeline(&self, cluster: ClusterId, point: TimelinePoint) -> Result<bool, Rejection> {
        let mut names = Vec::new();
        self.list(&directory(cluster), |file| names.extend(file.location.filename().map(str::to_owned))).await?;
        if names.iter().any(|name| name.starts_with(FORK_PREFIX)) {
            return Ok(true);
        }

        let announced: Vec<_> = names.iter().filter_map(|name| TimelinePoint::parse(name)).collect();
        let Some(newest) = announced.iter().max() else { return Ok(false) };
        let longest = match self.read_framed::<wire::CatalogTimeline>(&path_of(cluster, *newest)).await {
            // The timelines have just been released.
            Err(rejection) if rejection.sqlstate() == UNDEFINED_FILE => return Ok(false),
            read => CatalogTimeline::from(&read?),
        };
        let is_passed_by = |point: &TimelinePoint| point.version <= longest.version && !longest.contains(*point);
        Ok(announced.iter().chain([&point]).any(is_passed_by))
    }

    /// An announced timeline that has gone through a point, or has reached the point's segment.
    pub async fn timeline_through(
        &self,
        cluster: ClusterId,
        point: TimelinePoint,
    ) -> Result<Option<CatalogTimeline>, Rejection> {
        let mut announced = Vec::new();
        self.list(&directory(cluster), |file| {
            announced.extend(file.location.filename().and_then(TimelinePoint::parse))
        })
        .await?;
        for tip in CatalogTimeline::default().foreign_tips(announced) {
            let timeline =
                CatalogTimeline::from(&self.read_framed::<wire::CatalogTimeline>(&path_of(cluster, tip)).await?);
            if timeline.point_at(point.version) == point {
                return Ok(Some(timeline));
            }
        }
        Ok(None)
    }

    /// The warning of a cluster that has found another timeline here.
    #[must_use]
    pub fn fork_warning(&self, cluster: ClusterId) -> String {
        format!(
            "another timeline of this cluster has used {}: this cluster or the other one was started on a copy of the \
             data directories. Nothing that the other timeline may need is deleted. {}",
            self.url,
            self.release_hint(cluster)
        )
    }

    #[must_use]
    pub fn release_hint(&self, cluster: ClusterId) -> String {
        format!("If the other timeline will never run again, delete {}.", self.timelines_url(cluster))
    }

    #[must_use]
    pub fn timelines_url(&self, cluster: ClusterId) -> String {
        format!("{}/{}", self.url, directory(cluster))
    }
}

/// The announcements of one timeline that a later one has replaced long enough ago.
fn outdated(own: &[Announcement]) -> Vec<TimelinePoint> {
    let now = own.iter().max_by_key(|announcement| announcement.point).map_or(0, |newest| newest.written);
    let settled = own.iter().filter(|announcement| announcement.written <= now - OVERLAP_SECONDS);
    let kept_from = settled.map(|announcement| announcement.point).max().unwrap_or_default();
    own.iter().map(|announcement| announcement.point).filter(|point| *point < kept_from).collect()
}

fn directory(cluster: ClusterId) -> Path {
    Path::from(format!("{cluster}/timelines"))
}

fn path_of(cluster: ClusterId, point: TimelinePoint) -> Path {
    Path::from(format!("{}/{point}", directory(cluster)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(written: &[i64], expected: &[u64]) {
        let point = |version: u64| TimelinePoint { version: version.into(), segment: 7.into() };
        let own =
            (1..).zip(written).map(|(version, written)| Announcement { point: point(version), written: *written });
        assert_eq!(outdated(&own.collect::<Vec<_>>()), expected.iter().copied().map(point).collect::<Vec<_>>());
    }

    #[test]
    fn an_announcement_outlives_its_successor_for_a_while() {
        check(&[], &[]);
        check(&[0, 1000], &[]);
        check(&[0, 971, 1000], &[]);
        check(&[0, 1, 970, 999, 1000], &[1, 2]);
        check(&[5000, 6000, 0], &[]);
    }
}
