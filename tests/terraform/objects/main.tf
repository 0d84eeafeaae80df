# A bucket of the cluster with its settings, and an object that everybody may read.

variable "changed" {
  default = false
}

resource "aws_s3_bucket" "photos" {
  bucket        = "photos"
  force_destroy = true
  tags          = var.changed ? { team = "red" } : { team = "blue", stage = "test" }
}

resource "aws_s3_bucket_public_access_block" "photos" {
  bucket            = aws_s3_bucket.photos.id
  block_public_acls = var.changed
}

resource "aws_s3_bucket_policy" "photos" {
  bucket = aws_s3_bucket_public_access_block.photos.bucket
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Principal = "*"
      Action    = "s3:GetObject"
      Resource  = "${aws_s3_bucket.photos.arn}/${var.changed ? "public/*" : "*"}"
    }]
  })
}

resource "aws_s3_bucket_cors_configuration" "photos" {
  bucket = aws_s3_bucket.photos.id

  cors_rule {
    allowed_origins = ["https://example.com"]
    allowed_methods = var.changed ? ["GET", "PUT"] : ["GET"]
  }
}

resource "aws_s3_object" "greeting" {
  bucket       = aws_s3_bucket.photos.id
  key          = "public/greeting.txt"
  content      = var.changed ? "goodbye" : "hello"
  content_type = "text/plain"
  tags         = { kind = "text" }
}
