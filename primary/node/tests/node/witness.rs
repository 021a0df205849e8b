//! The witness object in a bucket.

use crate::bucket_witness::BucketWitness;
use farshore_control::Deployment;
use farshore_control::Directory;
use farshore_control::internal::deployment::DEFAULT_TOPOLOGY;
use farshore_node::witness::Witness;
use farshore_types::topology::Topology;

fn witness(bucket: &str) -> BucketWitness {
    let text = format!("{DEFAULT_TOPOLOGY}fencing = \"witness\"\nwitness = {{ {bucket} }}\n");
    let topology = Topology::parse(&text, "t").unwrap();
    let spec = topology.witness().unwrap().bucket.clone();
    let witness = BucketWitness::new(Deployment::new(topology, Directory::new("/w"), None), spec, String::new());
    witness.name.set("demo/witness".to_owned()).unwrap();
    witness
}

#[tokio::test]
async fn of_two_nodes_that_swap_one_version_one_wins_and_a_lost_object_is_no_new_one() {
    let temp = tempfile::tempdir().unwrap();
    let url = format!("url = \"file://{}/third\"", temp.path().display());
    let (us, eu) = (witness(&url), witness(&url));
    for (old, new) in [(None, 1), (Some(vec![1]), 2)] {
        assert_eq!((us.read().await, eu.read().await), (Ok(old.clone()), Ok(old.clone())));
        assert_eq!(us.swap(old.clone(), vec![new]).await, Ok(true));
        assert_eq!(eu.swap(old, vec![9]).await, Ok(false));
    }
    assert_eq!(eu.read().await, Ok(Some(vec![2])));
    assert_eq!(eu.swap(Some(vec![1]), vec![9]).await, Ok(false), "the newer tag is not that of the old bytes");
    let (bucket, name) = us.location().await.unwrap();
    bucket.delete(&name).await.unwrap();
    assert!(eu.read().await.unwrap_err().contains("has lost"));
}

#[tokio::test]
async fn missing_credentials_fail_requests_and_not_the_start() {
    let witness = witness("url = \"s3://third\", credentials = { file = \"/nonexistent/keys\" }");
    assert!(witness.read().await.unwrap_err().contains("the witness"));
}
