package azure

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/objstore/httpstore"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	defaultBlockBytes = 16 << 20
	maxBlocks         = 50_000
	parallelBlocks    = 4
	// blockIDBytes must never change: Azure requires one length for all block IDs of a blob.
	blockIDBytes = 18
)

func (c *container) Put(ctx context.Context, key string, body io.ReaderAt, size int64) error {
	// Microsoft's naming rules exclude such names. A blob that is listed without its dot would look like an orphan.
	if strings.Contains(key+"/", "./") {
		return objstore.Permanent(errors.New("in Azure, no part of a key may end with a dot; choose another name"))
	}
	data := io.NewSectionReader(body, 0, size)
	var err error
	if size > c.cfg.BlockBytes {
		err = c.putInBlocks(ctx, key, data)
	} else {
		err = c.write(ctx, request{key: key, header: http.Header{"X-Ms-Blob-Type": {"BlockBlob"}}, body: data})
	}
	// An immutable container rejects the retry of a write whose response was lost.
	if errors.Is(err, objstore.ErrLocked) && c.hasContent(ctx, key, data) {
		return nil
	}
	return err
}

// write sends a PUT. It reads the body twice, first for its checksum, and so needs no buffer for it.
func (c *container) write(ctx context.Context, r request) error {
	sum, err := httpstore.ContentMD5(fromStart(ctx, r.body))
	if err != nil {
		return err
	}
	r.method = http.MethodPut
	r.header.Set("Content-MD5", sum)
	return c.doWithRetries(ctx, r)
}

// putInBlocks handles two replicas that repair one key. The first commit discards the uncommitted blocks of the other
// writer, which then uploads all of its blocks again. Random IDs keep a commit from mixing the blocks of both.
func (c *container) putInBlocks(ctx context.Context, key string, data *io.SectionReader) error {
	for attempt := range retry.Every(0).Loop(ctx) {
		ids, err := c.stage(ctx, key, data)
		if err == nil {
			err = c.commit(ctx, key, ids)
		}
		if !hasCode(err, "InvalidBlockList", "InvalidBlobOrBlock") {
			return err
		}
		if attempt.Number > c.cfg.Policy.Retries {
			refusal, _ := errors.AsType[*responseError](err) // not permanent: a later Put can succeed
			return fmt.Errorf("%w; check for another program that writes the same blob", refusal)
		}
		attempt.SetPause(c.cfg.Policy.Pause(attempt.Number))
	}
	return ctx.Err()
}

// stage uploads data as uncommitted blocks, and returns their IDs.
func (c *container) stage(ctx context.Context, key string, data *io.SectionReader) (ids []string, _ error) {
	blockBytes := max(c.cfg.BlockBytes, data.Size()/maxBlocks+1)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelBlocks)
	for offset := int64(0); offset < data.Size(); offset += blockBytes {
		id := base64.StdEncoding.EncodeToString([]byte(rand.Text()[:blockIDBytes]))
		ids = append(ids, id)
		block := request{
			key:    key,
			query:  url.Values{"comp": {"block"}, "blockid": {id}},
			header: http.Header{},
			body:   io.NewSectionReader(data, offset, min(blockBytes, data.Size()-offset)),
		}
		group.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return c.write(ctx, block)
		})
	}
	return ids, group.Wait()
}

// commit can be repeated after a lost response, because Latest also matches a block that is already committed.
func (c *container) commit(ctx context.Context, key string, ids []string) error {
	list := xml.Header + "<BlockList><Latest>" + strings.Join(ids, "</Latest><Latest>") + "</Latest></BlockList>"
	return c.write(ctx, request{
		key:    key,
		query:  url.Values{"comp": {"blocklist"}},
		header: http.Header{"Content-Type": {"application/xml"}},
		body:   io.NewSectionReader(strings.NewReader(list), 0, int64(len(list))),
	})
}

// hasContent reports whether a blob is known to equal data. It reads the blob, because Azure computes no checksum of
// a blob that consists of blocks.
func (c *container) hasContent(ctx context.Context, key string, data *io.SectionReader) bool {
	stored, err := objstore.New(c, c.cfg.Policy).Get(ctx, key, 0, -1)
	if err != nil {
		return false
	}
	defer stored.Close()
	found, err := httpstore.ContentMD5(httpstore.Body(ctx, io.LimitReader(stored, data.Size()+1)))
	if err != nil {
		return false
	}
	want, err := httpstore.ContentMD5(fromStart(ctx, data))
	return err == nil && found == want
}
