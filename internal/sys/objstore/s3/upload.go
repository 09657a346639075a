package s3

import (
	"context"
	"crypto/rand"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/objstore/httpstore"
)

const (
	defaultPartBytes = 16 << 20
	maxParts         = 10_000
	parallelParts    = 4
	// completionTimeouts is how many timeouts the completion of an upload may take: some servers copy the parts.
	completionTimeouts = 6
	// uploadHeader holds a random name of the upload that made an object.
	uploadHeader = "X-Amz-Meta-Ottla-Upload"
)

// A store differs from objstore.New in that Put retries each of its requests, not the whole upload.
type store struct {
	objstore.Store
	uploads objstore.Store
}

func newStore(b *bucket) store {
	// The timeout is longer than any of the upload's requests with the wait before its retry.
	once := objstore.Policy{Timeout: completionTimeouts*b.policy.Timeout + 2*time.Minute}
	return store{Store: objstore.New(b, b.policy), uploads: objstore.New(b, once)}
}

func (s store) Put(ctx context.Context, key string, body io.ReaderAt, size int64) error {
	return s.uploads.Put(ctx, key, body, size)
}

// Put reads each part twice, first for its checksum, and so needs no buffer for it.
func (b *bucket) Put(ctx context.Context, key string, data io.ReaderAt, size int64) error {
	if size > b.partBytes {
		return b.explainWrite(b.putInParts(ctx, key, data, size))
	}
	sum, err := checksum(ctx, data, 0, size)
	if err != nil {
		return err
	}
	// Not all stores decode chunked signatures. The signature covers the checksum instead.
	options := minio.PutObjectOptions{DisableContentSha256: true, ServerSideEncryption: b.sse}
	err = b.create(options, func(options minio.PutObjectOptions) error {
		_, err := Request(ctx, b.policy, b.keys, func(ctx context.Context) (minio.UploadInfo, error) {
			return b.client.PutObject(ctx, b.name, key, Body(ctx, data, 0, size), size, sum, "", options)
		})
		return err
	})
	// A bucket that forbids overwriting rejects the retry of a write whose reply was lost.
	mayExist := isLocked(err) || isRefusal(err)
	if mayExist && b.hasContent(ctx, key, size, sum) {
		return nil
	}
	return b.explainWrite(err)
}

// create sends the request that creates an object. A bucket of Amazon S3 forbids overwriting with a policy that denies
// such requests unless they have If-None-Match. Other buckets do not get that header, because a repair replaces objects.
func (b *bucket) create(options minio.PutObjectOptions, send func(minio.PutObjectOptions) error) error {
	ifNew := options
	ifNew.SetMatchETagExcept("*")
	if b.onlyNewKeys.Load() {
		if err := send(ifNew); Response(err).Code != preconditionFailed {
			return err
		}
		b.onlyNewKeys.Store(false) // the policy may have changed
	}

	denial := send(options)
	if Response(denial).Code != accessDenied {
		return denial
	}
	err := send(ifNew)
	passedPolicy := err == nil || Response(err).Code == preconditionFailed
	if passedPolicy {
		b.onlyNewKeys.Store(true)
	}
	if passedPolicy || retriable(err) {
		return err
	}
	return denial
}

// hasContent reports whether an object is known to have a size and a checksum. It reads the object, because the
// ETag of an encrypted one is not its MD5.
func (b *bucket) hasContent(ctx context.Context, key string, size int64, sum string) bool {
	stored, err := objstore.New(b, b.policy).Get(ctx, key, 0, -1)
	if err != nil {
		return false
	}
	defer stored.Close()
	found, err := httpstore.ContentMD5(httpstore.Body(ctx, io.LimitReader(stored, size+1)))
	return err == nil && found == sum
}

func checksum(ctx context.Context, data io.ReaderAt, offset, length int64) (string, error) {
	return httpstore.ContentMD5(Body(ctx, data, offset, length))
}

// An upload is a multipart upload in progress.
type upload struct {
	*bucket
	key, id string
	mark    string // the value of uploadHeader
	data    io.ReaderAt
	size    int64
}

func (b *bucket) putInParts(ctx context.Context, key string, data io.ReaderAt, size int64) error {
	mark := rand.Text()
	id, err := Request(ctx, b.policy, b.keys, func(ctx context.Context) (string, error) {
		options := minio.PutObjectOptions{
			UserMetadata:         map[string]string{uploadHeader: mark},
			ServerSideEncryption: b.sse, // the parts inherit it
		}
		return b.client.NewMultipartUpload(ctx, b.name, key, options)
	})
	if err != nil {
		return err
	}
	u := &upload{bucket: b, key: key, id: id, mark: mark, data: data, size: size}
	parts, err := u.sendParts(ctx)
	if err == nil {
		err = u.complete(ctx, parts)
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), b.policy.Timeout)
		defer cancel()
		_ = b.client.AbortMultipartUpload(ctx, b.name, key, id) // or else AbortUploads does it
	}
	return err
}

func (u *upload) sendParts(ctx context.Context) ([]minio.CompletePart, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	partBytes := max(u.partBytes, u.size/maxParts+1)
	parts := make([]minio.CompletePart, (u.size+partBytes-1)/partBytes)
	var taken atomic.Int64
	var senders sync.WaitGroup
	for range parallelParts {
		senders.Go(func() {
			for number := taken.Add(1); number <= int64(len(parts)) && ctx.Err() == nil; number = taken.Add(1) {
				offset := (number - 1) * partBytes
				part, err := u.sendPart(ctx, int(number), offset, min(partBytes, u.size-offset))
				if err != nil {
					fail(err)
				}
				parts[number-1] = minio.CompletePart{PartNumber: int(number), ETag: part.ETag}
			}
		})
	}
	senders.Wait()
	return parts, context.Cause(ctx)
}

func (u *upload) sendPart(ctx context.Context, number int, offset, length int64) (minio.ObjectPart, error) {
	sum, err := checksum(ctx, u.data, offset, length)
	if err != nil {
		return minio.ObjectPart{}, err
	}
	options := minio.PutObjectPartOptions{Md5Base64: sum, DisableContentSha256: true}
	return Request(ctx, u.policy, u.keys, func(ctx context.Context) (minio.ObjectPart, error) {
		body := Body(ctx, u.data, offset, length)
		return u.client.PutObjectPart(ctx, u.name, u.key, u.id, number, body, length, options)
	})
}

func (u *upload) complete(ctx context.Context, parts []minio.CompletePart) error {
	policy := u.policy
	policy.Timeout *= completionTimeouts
	err := u.create(minio.PutObjectOptions{}, func(options minio.PutObjectOptions) error {
		_, err := Request(ctx, policy, u.keys, func(ctx context.Context) (minio.UploadInfo, error) {
			return u.client.CompleteMultipartUpload(ctx, u.name, u.key, u.id, parts, options)
		})
		return err
	})
	if Response(err).Code != "NoSuchUpload" && !isRefusal(err) {
		return err
	}
	// An attempt whose reply was lost may have completed the upload.
	info, statErr := Request(ctx, u.policy, u.keys, func(ctx context.Context) (minio.ObjectInfo, error) {
		return u.client.StatObject(ctx, u.name, u.key, minio.StatObjectOptions{})
	})
	if statErr == nil && info.Metadata.Get(uploadHeader) == u.mark {
		return nil
	}
	return err
}
