# A DAX cluster and its groups. The provider sleeps for at least 30 seconds after each change of a cluster.

variable "changed" {
  default = false
}

resource "aws_dax_parameter_group" "songs" {
  name        = "songs"
  description = "Short lifetimes"

  parameters {
    name  = "query-ttl-millis"
    value = "100000"
  }

  parameters {
    name  = "record-ttl-millis"
    value = var.changed ? "30000" : "60000"
  }
}

resource "aws_dax_subnet_group" "songs" {
  name       = "songs"
  subnet_ids = var.changed ? ["subnet-3"] : ["subnet-1", "subnet-2"]
}

resource "aws_dax_cluster" "songs" {
  cluster_name         = "songs"
  description          = var.changed ? "Cold songs" : "Hot songs"
  iam_role_arn         = "arn:aws:iam::000000000000:role/dax"
  node_type            = "dax.r5.large"
  replication_factor   = var.changed ? 3 : 1
  maintenance_window   = "sun:05:00-sun:09:00"
  parameter_group_name = aws_dax_parameter_group.songs.name
  subnet_group_name    = aws_dax_subnet_group.songs.name
  tags                 = var.changed ? { team = "red" } : { team = "blue", stage = "test" }

  server_side_encryption {
    enabled = true
  }
}

output "endpoint" {
  value = aws_dax_cluster.songs.configuration_endpoint
}
