package node

import "ottla.dev/ottla/internal/sys/objstore"

// S3Client carries an objstore.Opener through the public API, which thereby does not expose objstore.
type S3Client struct{ open objstore.Opener }

// NewS3Client wraps open.
func NewS3Client(open objstore.Opener) S3Client { return S3Client{open} }

// OpenerOf returns what client wraps; nil for the zero value. A method would be public.
func OpenerOf(client S3Client) objstore.Opener { return client.open }
