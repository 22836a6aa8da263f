//! The service for backups and restores. A call lasts as long as its caller listens, and reports each chunk by itself.

mod background;
mod reports;
mod capture;
mod load;
mod step_records;
mod differences;

use std::path::PathBuf;
use std::sync::Arc;

use futures::FutureExt;
use futures::stream::BoxStream;
use meridian_proto::wire;
use meridian_proto::wire::archive_server::Archive;
use meridian_proto::wire::images_server::Images;
use meridian_store::StoreLocations;
use tonic::{Request, Response, Status};

use self::reports::ReportSender;
use crate::request::check_wire_version;
use crate::service::{DataService, DataServiceState};

#[derive(Clone)]
pub struct ChunkBackupService {
    service: Arc<DataServiceState>,
    locations: StoreLocations,
    /// The node's own directory.
    directory: PathBuf,
}

type Answer = Result<Response<BoxStream<'static, Result<wire::ImageReport, Status>>>, Status>;

impl ChunkBackupService {
    pub(crate) fn new(service: &DataService, locations: StoreLocations, directory: PathBuf) -> Self {
        Self { service: Arc::clone(&service.0), locations, directory }
    }
}

#[tonic::async_trait]
impl Images for ChunkBackupService {
    type CaptureStream = BoxStream<'static, Result<wire::ImageReport, Status>>;
    type LoadStream = Self::CaptureStream;

    async fn capture(&self, request: Request<wire::CaptureRequest>) -> Answer {
        let request = request.into_inner();
        check_wire_version(request.wire_version)?;
        let (service, store) =
            (Arc::clone(&self.service), self.locations.open(meridian_store::UrlSetting::Backup).await?);
        store.check_key_id(request.key_id)?;
        let roles = Arc::clone(&service.roles);
        let store = store.beside(self.directory.clone(), Arc::new(move || roles.writes.is_busy())).await;
        Ok(Response::new(ReportSender::of(|reports| capture::run(service, store, request, reports).boxed())))
    }

    async fn load(&self, request: Request<wire::LoadRequest>) -> Answer {
        let request = request.into_inner();
        check_wire_version(request.wire_version)?;
        let url = if request.is_at_restore_url {
            meridian_store::UrlSetting::Restore
        } else {
            meridian_store::UrlSetting::Backup
        };
        let (service, store) = (Arc::clone(&self.service), self.locations.open(url).await?);
        Ok(Response::new(ReportSender::of(|reports| load::run(service, store, request, reports).boxed())))
    }
}

#[tonic::async_trait]
impl Archive for ChunkBackupService {
    async fn write_differences(
        &self,
        request: Request<wire::DifferencesRequest>,
    ) -> Result<Response<wire::DifferencesResponse>, Status> {
        let request = request.into_inner();
        check_wire_version(request.wire_version)?;
        let store = self.locations.open(meridian_store::UrlSetting::Backup).await?;
        store.check_key_id(request.key_id)?;
        let files = store.archive(self.service.cluster_id);
        Ok(Response::new(differences::run(Arc::clone(&self.service), files, request).boxed().await?))
    }
}
