// Package httpstore has the parts that the object store back ends on net/http share.
// It covers progress reports, ranged downloads, parallel deletions, and the remedies for network errors. Each back end
// builds and authorizes its own requests, and interprets its own error responses.
package httpstore

import (
	"context"
	"crypto/md5" //nolint:gosec // the checksum of S3 and Azure
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/sys/objstore"
)

const parallelDeletes = 16

// Body returns a reader of data whose reads count as progress of the attempt that ctx belongs to.
func Body(ctx context.Context, data io.Reader) io.Reader { return &body{ctx: ctx, data: data} }

type body struct {
	ctx  context.Context
	data io.Reader
}

func (b *body) Read(p []byte) (int, error) {
	objstore.Progress(b.ctx)
	return b.data.Read(p)
}

// Range returns the Range header for a Get whose length is not 0. It is empty for the whole object.
func Range(offset, length int64) string {
	if last := offset + length - 1; length > 0 && last >= offset {
		return fmt.Sprintf("bytes=%d-%d", offset, last)
	}
	if offset > 0 {
		return fmt.Sprintf("bytes=%d-", offset)
	}
	return ""
}

// Download returns the successful response to a Get at offset. It closes a response that has another range.
func Download(resp *http.Response, offset int64, version string) (objstore.Download, error) {
	download := objstore.Download{Body: resp.Body, Size: resp.ContentLength, Version: version}
	var first, last int64
	var err error
	if contentRange := resp.Header.Get("Content-Range"); contentRange != "" {
		_, err = fmt.Sscanf(contentRange, "bytes %d-%d/%d", &first, &last, &download.Size)
	}
	if err != nil || first != offset || download.Size < 0 {
		_ = resp.Body.Close()
		return objstore.Download{}, objstore.Permanent(errors.New(
			"the store did not respond with the requested range and its size; check any proxy in front of it"))
	}
	return download, nil
}

// DeleteEach calls remove for several keys at a time. It ignores a missing key. It reports a locked key only at the
// end, because the other keys may be old enough.
func DeleteEach(ctx context.Context, keys []string, remove func(ctx context.Context, key string) error) error {
	var locked atomic.Pointer[error]
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelDeletes)
	for _, key := range keys {
		group.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			err := remove(ctx, key)
			objstore.Progress(ctx)
			if errors.Is(err, objstore.ErrLocked) {
				locked.Store(&err)
			} else if !errors.Is(err, objstore.ErrNotFound) {
				return err
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil || locked.Load() == nil {
		return err
	}
	return *locked.Load()
}

// Explain adds the remedy to the error of a request that got no response. It removes the URL, which may hold a secret.
func Explain(err error) error {
	if failure, ok := errors.AsType[*url.Error](err); ok {
		err = failure.Err
	}
	if errors.As(err, new(*tls.CertificateVerificationError)) {
		return objstore.Permanent(fmt.Errorf("%w; name the store's certificate authority in SSL_CERT_FILE", err))
	}
	if dial, ok := errors.AsType[*net.OpError](err); ok && dial.Op == "dial" {
		return fmt.Errorf("%w; check that the store is running, and its URL and endpoint", dial)
	}
	return err
}

// ContentMD5 returns the value of the header Content-MD5, without which a bucket with Object Lock rejects a write.
func ContentMD5(data io.Reader) (string, error) {
	hash := md5.New() //nolint:gosec // the checksum of S3 and Azure
	if _, err := io.Copy(hash, data); err != nil {
		return "", err
	}
	return base64.StdEncoding.EncodeToString(hash.Sum(nil)), nil
}
