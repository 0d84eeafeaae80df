"""A bucket with its settings and an object is applied, changed and destroyed, and plans empty after each apply."""

from test_lifecycles import change, grant_administrator


def test_bucket_is_applied_changed_and_destroyed(tofu, client, home):
    grant_administrator(home)
    s3 = client("s3")
    tofu.load("objects")
    # Not every machine resolves ACCOUNT.localhost, the host of S3 Control. Requests to 127.0.0.1 use no proxy.
    proxies = "".join(f'  {scheme}_proxy = "{s3.meta.endpoint_url}"\n' for scheme in ("http", "https"))
    (tofu.folder / "provider_override.tf").write_text(f'provider "aws" {{\n{proxies}}}\n')
    change(tofu, list(tofu.converge()))
    assert s3.get_object(Bucket="photos", Key="public/greeting.txt")["Body"].read() == b"goodbye"

    s3.put_object(Bucket="photos", Key="left over")
    tofu.destroy()
    assert s3.list_buckets()["Buckets"] == []
