package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"ottla.dev/ottla/internal/sys/objstore"
	s3client "ottla.dev/ottla/internal/sys/objstore/s3"
)

const (
	pageObjects = 1000
	// rangeBytes is the size of a request for a part of an object.
	rangeBytes = 2 << 20
)

// errChanged means that an object has been replaced or removed since it was listed.
var errChanged = errors.New("the object has been replaced or removed")

// listed is an object in a listing.
type listed struct {
	name, etag string
	size       int64
	modified   time.Time
}

// list passes the objects whose names start with prefix to use, in the order of their names.
func (b *bucket) list(ctx context.Context, prefix string, use func(listed) error) error {
	options := minio.ListObjectsOptions{Prefix: prefix, Recursive: true, FetchOwner: new(false)}
	for {
		page, err := request(ctx, b, b.retries, func(ctx context.Context) (page []listed, _ error) {
			for o := range b.client.ListObjectsIter(ctx, b.name, options) {
				if o.Err != nil {
					return nil, o.Err
				}
				page = append(page, listed{o.Key, strings.Trim(o.ETag, `"`), o.Size, o.LastModified})
				if len(page) == pageObjects {
					break
				}
			}
			return page, ctx.Err() // minio-go ends a canceled listing without an error
		})
		if err != nil {
			return fmt.Errorf("cannot list %q in bucket %s: %w", prefix, b.name, explain(err))
		}
		for _, o := range page {
			if err := use(o); err != nil {
				return err
			}
		}
		if len(page) < pageObjects {
			return nil
		}
		options.StartAfter = page[len(page)-1].name
	}
}

// A download reads one version of an object in ranges. It holds no connection between them, so that many can be open.
type download struct {
	listed
	bucket *bucket
	ctx    context.Context
	header http.Header // of the first response
	keep   int         // how many ranges stay in memory
	ranges []byteRange // the most recently used one is last
	// err is the failure of a request. A format's reader may report it as bad content, which a task could then skip.
	err error
}

type byteRange struct {
	start int64
	data  []byte
}

// download requests the first range of an object. If o has only a name, it reads the current version.
func (b *bucket) download(ctx context.Context, o listed) (*download, error) {
	d := &download{listed: o, bucket: b, ctx: ctx, keep: 1}
	if o.etag != "" && o.size == 0 { // HTTP has no empty range
		return d, nil
	}
	_, err := d.rangeAt(0)
	return d, err
}

// ReadAt implements io.ReaderAt for one goroutine.
func (d *download) ReadAt(p []byte, offset int64) (n int, _ error) {
	for n < len(p) {
		at := offset + int64(n)
		if at < 0 || at >= d.size {
			return n, io.EOF
		}
		data, err := d.rangeAt(at - at%rangeBytes)
		if err != nil {
			return n, err
		}
		n += copy(p[n:], data[at%rangeBytes:])
	}
	return n, nil
}

func (d *download) reader() io.Reader { return io.NewSectionReader(d, 0, d.size) }

func (d *download) rangeAt(start int64) ([]byte, error) {
	r := byteRange{start: start}
	if i := slices.IndexFunc(d.ranges, func(r byteRange) bool { return r.start == start }); i >= 0 {
		r = d.ranges[i]
		d.ranges = append(slices.Delete(d.ranges, i, i+1), r)
		return r.data, nil
	}
	response, err := request(d.ctx, d.bucket, d.bucket.retries, func(ctx context.Context) (rangeResponse, error) {
		return d.bucket.getRange(ctx, d.name, start)
	})
	switch code := s3client.Response(err).Code; {
	case code == "NoSuchKey", code == "InvalidRange", err == nil && d.etag != "" && response.etag != d.etag:
		d.err = errChanged
	case err != nil:
		d.err = fmt.Errorf("cannot read the object %s in bucket %s: %w", d.name, d.bucket.name, explain(err))
	}
	if d.err != nil {
		return nil, d.err
	}
	if d.header == nil {
		d.header = response.header
		d.etag = response.etag
		d.size = response.size
	}
	r.data = response.data
	d.ranges = append(slices.Delete(d.ranges, 0, max(0, len(d.ranges)+1-d.keep)), r)
	return r.data, nil
}

type rangeResponse struct {
	data   []byte
	header http.Header
	etag   string
	size   int64 // of the object
}

// getRange makes one attempt to read the range at start.
func (b *bucket) getRange(ctx context.Context, name string, start int64) (r rangeResponse, _ error) {
	options := minio.GetObjectOptions{ServerSideEncryption: b.customerKey()}
	options.Set("Range", fmt.Sprintf("bytes=%d-%d", start, start+rangeBytes-1))
	body, info, header, err := b.client.GetObject(ctx, b.name, name, options)
	if err != nil {
		return r, err
	}
	defer body.Close()
	r = rangeResponse{header: header, etag: strings.Trim(info.ETag, `"`), size: info.Size}
	var first, last int64
	if contentRange := header.Get("Content-Range"); contentRange != "" {
		_, err = fmt.Sscanf(contentRange, "bytes %d-%d/%d", &first, &last, &r.size)
	}
	if err != nil || first != start || r.size < start {
		return r, objstore.Permanent(errors.New(
			"the store did not answer with the requested range and its size; check any proxy in front of it"))
	}
	r.data = make([]byte, min(rangeBytes, r.size-start))
	for part := range slices.Chunk(r.data, blockBytes) {
		if _, err := io.ReadFull(body, part); err != nil {
			return r, err
		}
		objstore.Progress(ctx)
	}
	return r, nil
}
