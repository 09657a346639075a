package s3

import (
	"bytes"
	"context"
	"crypto/md5" //nolint:gosec // S3's checksum
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/minio/minio-go/v7"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/sys/objstore"
	s3client "ottla.dev/ottla/internal/sys/objstore/s3"
)

const (
	stampHeader = "X-Amz-Meta-Ottla-Records"
	stampFormat = "topic=%s partition=%d first=%d last=%d count=%d timestamp=%d"
	// partsHeader lists the objects of a file, so that a source that finds the first one waits for the others.
	partsHeader = "X-Amz-Meta-Ottla-Parts"
	// maxParts leaves a margin below S3's 10,000, because a format can be larger than its records.
	maxParts = 2000
)

// A stamp is the metadata that identifies the records of an object. Stamps in buckets outlive any
// version of the connector, so stampFormat may only grow at its end.
type stamp struct {
	first       connect.Origin
	last, count int64
	timestamp   int64 // of the first record; it distinguishes a recreated topic
}

func (s stamp) String() string {
	return fmt.Sprintf(stampFormat, s.first.Topic, s.first.Partition, s.first.Offset, s.last, s.count, s.timestamp)
}

// stored describes what a name holds in the bucket.
type stored struct {
	etag    string // empty if there is no object
	stamped bool   // false if another program wrote it
	stamp   stamp
	parts   string
}

func (b *bucket) stat(ctx context.Context, name string) (found stored, _ error) {
	info, err := request(ctx, b, b.retries, func(ctx context.Context) (minio.ObjectInfo, error) {
		return b.client.StatObject(ctx, b.name, name, minio.StatObjectOptions{ServerSideEncryption: b.customerKey()})
	})
	if s3client.Response(err).StatusCode == http.StatusNotFound {
		return found, nil
	} else if err != nil {
		return found, fmt.Errorf("cannot check for the object %s in bucket %s: %w", name, b.name, explain(err))
	}
	s := &found.stamp
	_, err = fmt.Sscanf(info.Metadata.Get(stampHeader), stampFormat, &s.first.Topic, &s.first.Partition,
		&s.first.Offset, &s.last, &s.count, &s.timestamp)
	found.etag = info.ETag
	found.parts = info.Metadata.Get(partsHeader)
	found.stamped = err == nil
	return found, nil
}

// An object is the content for a name.
type object struct {
	name      string
	stamp     stamp
	parts     string
	exclusive bool  // it must not replace an object with other records
	companion bool  // it is not the first object of its file
	taken     bool  // its name is known to be in use
	size      int64 // before formatting and compression
	write     func(io.Writer) error
}

// put stores an object. It succeeds too if an object with the same stamp is in place, which another
// task or a request whose response was lost has stored.
func (b *bucket) put(ctx context.Context, o object) error {
	var found stored
	tagged := b.tags != nil && !b.tagsRejected.Load()
	for attempt := 0; ; attempt++ {
		if o.taken {
			var err error
			if found, err = b.stat(ctx, o.name); err != nil || found.stamp == o.stamp {
				return err
			}
			if err := b.mayReplace(ctx, o, found); err != nil {
				return err
			}
		}
		err := b.upload(ctx, o, found.etag, tagged)
		r := s3client.Response(err)
		switch {
		case err == nil:
			if b.tags != nil && !tagged {
				b.tagsRejected.Store(true)
			}
			if o.exclusive && !b.probed.Swap(true) {
				b.probeConditions(ctx, o, tagged)
			}
			return nil
		case tagged && b.tagsOptional &&
			(r.Code == "AccessDenied" || r.Code == "InvalidTag" || r.Code == "NotImplemented"):
			b.log.Warn("S3 rejected an object with tags; retrying without them",
				"object", o.name, "error", explain(err))
			tagged = false
		case !isConflict(err) || attempt > b.retries+1:
			return fmt.Errorf("cannot upload %s to bucket %s: %w", o.name, b.name, explain(err))
		default:
			o.taken = o.exclusive
		}
	}
}

// isConflict reports whether a write has failed because of another one.
func isConflict(err error) bool {
	r := s3client.Response(err)
	// A completion can fail with the status 200.
	codes := []string{"PreconditionFailed", "ConditionalRequestConflict", "NoSuchUpload", "NoSuchKey"}
	return r.StatusCode == http.StatusPreconditionFailed || r.StatusCode == http.StatusConflict ||
		slices.Contains(codes, r.Code)
}

// probeConditions creates an object again that has just been stored, which the store must reject. Unlike a test
// object, that needs no further permission, and leaves nothing for the bucket's readers to find.
func (b *bucket) probeConditions(ctx context.Context, o object, tagged bool) {
	switch err := b.upload(ctx, o, "", tagged); {
	case err == nil:
		b.ignoresConditions.Store(true)
		b.log.Warn(ignoredConditionsWarning)
	case !isConflict(err) && ctx.Err() == nil:
		b.log.Warn("cannot check whether the store honors If-None-Match", "object", o.name, "error", explain(err))
	}
}

const ignoredConditionsWarning = "the store ignores If-None-Match, so a late write of a replaced task can lose or " +
	"repeat records; use a store with conditional writes, or set enable.conditional.writes=false and follow the " +
	"advice of the validation"

// An upload is the writer of one object. It becomes a multipart upload when it exceeds one part.
type upload struct {
	*bucket
	ctx      context.Context
	object   string
	options  minio.PutObjectOptions
	partSize int
	part     []byte
	id       string
	parts    []minio.CompletePart
	err      error // kept, because a format's library may not wrap it
}

func (b *bucket) upload(ctx context.Context, o object, replace string, tagged bool) error {
	u := &upload{
		bucket:   b,
		ctx:      ctx,
		object:   o.name,
		partSize: max(b.partSize, int(o.size/maxParts)),
		options:  b.options(o, tagged),
	}
	u.part = make([]byte, 0, min(o.size+4096, int64(u.partSize)))
	err := o.write(u)
	if u.err != nil {
		err = u.err
	} else if err == nil {
		err = u.finish(o.exclusive, replace)
	}
	if err != nil && u.id != "" {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(b.timeout, 2*time.Second))
		defer cancel()
		if err := b.client.AbortMultipartUpload(ctx, b.name, o.name, u.id); err != nil &&
			s3client.Response(err).StatusCode != http.StatusNotFound {
			b.log.Warn("cannot abort a multipart upload; its parts remain until a lifecycle rule removes them",
				"object", o.name, "error", explain(err))
		}
	}
	return err
}

func (b *bucket) options(o object, tagged bool) minio.PutObjectOptions {
	s := o.stamp
	options := minio.PutObjectOptions{
		UserMetadata:         map[string]string{stampHeader: s.String(), partsHeader: o.parts},
		ServerSideEncryption: b.sse,
		StorageClass:         b.storageClass,
		DisableContentSha256: true, // not all stores decode chunked signatures
	}
	if b.acl != "" {
		options.UserMetadata["X-Amz-Acl"] = b.acl
	}
	if tagged {
		options.UserTags = maps.Clone(b.tags)
		for name, n := range map[string]int64{
			"startOffset": s.first.Offset, "endOffset": s.last, "recordCount": s.count,
		} {
			options.UserTags[name] = strconv.FormatInt(n, 10)
		}
	}
	return options
}

func (u *upload) Write(p []byte) (written int, _ error) {
	for len(p) > 0 && u.err == nil {
		if len(u.part) == u.partSize {
			u.err = u.sendPart()
		}
		n := min(len(p), u.partSize-len(u.part))
		u.part = append(u.part, p[:n]...)
		p = p[n:]
		written = written + n
	}
	return written, u.err
}

func (u *upload) sendPart() error {
	if u.id == "" {
		id, err := request(u.ctx, u.bucket, u.retries, func(ctx context.Context) (string, error) {
			return u.client.NewMultipartUpload(ctx, u.name, u.object, u.options)
		})
		if err != nil {
			return err
		}
		u.id = id
	}
	number := len(u.parts) + 1
	etag, err := u.send(func(ctx context.Context, c content) (string, error) {
		options := minio.PutObjectPartOptions{
			Md5Base64:            c.md5,
			Sha256Hex:            c.sha,
			SSE:                  u.customerKey(),
			DisableContentSha256: true,
		}
		part, err := u.client.PutObjectPart(ctx, u.name, u.object, u.id, number, c.body, c.size, options)
		return part.ETag, err
	})
	if err == nil {
		u.parts = append(u.parts, minio.CompletePart{PartNumber: number, ETag: etag})
	}
	u.part = u.part[:0]
	return err
}

// finish sends the request that makes the object visible.
func (u *upload) finish(exclusive bool, replace string) error {
	options := u.options
	if u.id != "" {
		options = minio.PutObjectOptions{ServerSideEncryption: u.customerKey()}
	}
	if exclusive && replace != "" {
		options.SetMatchETag(replace)
	} else if exclusive {
		options.SetMatchETagExcept("*")
	}
	if u.id == "" {
		_, err := u.send(func(ctx context.Context, c content) (string, error) {
			info, err := u.client.PutObject(ctx, u.name, u.object, c.body, c.size, c.md5, c.sha, options)
			return info.ETag, err
		})
		return err
	}
	if err := u.sendPart(); err != nil {
		return err
	}
	_, err := request(u.ctx, u.bucket, u.retries, func(ctx context.Context) (minio.UploadInfo, error) {
		return u.client.CompleteMultipartUpload(ctx, u.name, u.object, u.id, u.parts, options)
	})
	return err
}

// content is the body of one attempt, with its checksums.
type content struct {
	body     io.Reader
	size     int64
	md5, sha string
}

// send makes a request whose body is the current part, and returns the ETag.
func (u *upload) send(attempt func(context.Context, content) (string, error)) (string, error) {
	digest := md5.Sum(u.part) //nolint:gosec // S3's checksum
	part := content{size: int64(len(u.part)), md5: base64.StdEncoding.EncodeToString(digest[:])}
	if u.client.EndpointURL().Scheme == "http" { // without TLS, only the signature protects the body
		sum := sha256.Sum256(u.part)
		part.sha = hex.EncodeToString(sum[:])
	}
	// net/http may read a body even after the request has returned, when the part's buffer is in use again.
	data, detach := objstore.Lend(bytes.NewReader(u.part))
	defer detach()
	return request(u.ctx, u.bucket, u.retries, func(ctx context.Context) (string, error) {
		c := part
		c.body = s3client.Body(ctx, data, 0, c.size)
		return attempt(ctx, c)
	})
}
