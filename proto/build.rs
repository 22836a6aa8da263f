//! Compiles the .proto files with protox, so that no protoc has to be installed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "proto/meridian/v1/catalog.proto",
        "proto/meridian/v1/meta.proto",
        "proto/meridian/v1/datanode.proto",
        "proto/meridian/v1/replication.proto",
        "proto/meridian/v1/sessions.proto",
        "proto/meridian/v1/time_marks.proto",
        "proto/meridian/v1/recovery.proto",
        "proto/meridian/v1/backup.proto",
        "proto/meridian/v1/archive.proto",
        "proto/meridian/v1/usage.proto",
    ];
    let descriptors = protox::compile(files, ["proto"])?;
    tonic_prost_build::configure()
        .bytes(".meridian.v1.WriteRequest.rows")
        .bytes(".meridian.v1.DeletedRows.successors")
        .bytes(".meridian.v1.FoundSuccessors.rows")
        .bytes(".meridian.v1.ScanResponse.batch")
        .bytes(".meridian.v1.SoughtKeys.values")
        .bytes(".meridian.v1.KeyMatches.rows")
        .bytes(".meridian.v1.ReplicaAppend.records")
        .bytes(".meridian.v1.SegmentPart.contents")
        .bytes(".meridian.v1.StepRecord.rows")
        .btree_map(".meridian.v1.Alterations")
        .compile_fds(descriptors)?;
    for file in files {
        println!("cargo::rerun-if-changed={file}");
    }
    Ok(())
}
