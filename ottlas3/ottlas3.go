// Package ottlas3 lets an embedded node use an s3:// store for tiered storage and backups. It is separate from
// package ottla so that other programs do not link the S3 client. A file:// store does not need it.
//
//	n, err := ottla.Open(ctx, ottla.Config{
//		S3:         ottlas3.Client(),
//		Properties: map[string]string{"ottla.tier.url": "s3://bucket/prefix"},
//	})
package ottlas3

import (
	"ottla.dev/ottla"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/objstore/s3"
)

// Client returns the S3 client for ottla.Config. It finds its credentials as the ottla program does: in the
// AWS_* variables, a web identity token, the shared credentials file, or the role of the container or instance.
func Client() ottla.S3Client { return node.NewS3Client(s3.Open) }
