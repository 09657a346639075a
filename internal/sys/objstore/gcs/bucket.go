package gcs

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/objstore/bearer"
	"ottla.dev/ottla/internal/sys/objstore/httpstore"
)

// A bucket is the objstore.Backend of gs://.
type bucket struct {
	name        string
	endpoint    string // without a path
	kmsKeyName  string
	userProject string
	client      *http.Client
	tokens      *bearer.Cache // nil for anonymous requests
	policy      objstore.Policy
	chunkBytes  int64

	checked atomic.Bool // explainMissing has looked for the bucket, and has not found it missing
}

// A resource is the metadata of an object.
type resource struct {
	Name       string    `json:"name"`
	Size       int64     `json:"size,string"`
	Generation string    `json:"generation"`
	CRC32C     string    `json:"crc32c"`
	Created    time.Time `json:"timeCreated"` // of this generation; "updated" also changes with a hold or an ACL
	// Both of the following times are zero for the current version of an object.
	Noncurrent  time.Time `json:"timeDeleted"`
	SoftDeleted time.Time `json:"softDeleteTime"`
}

func (r resource) object() objstore.Object {
	return objstore.Object{Key: r.Name, Size: r.Size, Modified: r.Created}
}

func (b *bucket) Stat(ctx context.Context, key string) (objstore.Object, error) {
	r, err := b.describe(ctx, key)
	return r.object(), err
}

func (b *bucket) describe(ctx context.Context, key string) (resource, error) {
	var r resource
	err := b.call(ctx, request{method: http.MethodGet, target: b.target(b.objectPath(key), url.Values{})}, &r)
	if err == nil && r.Name != key {
		return r, unexpected("it does not describe the object")
	}
	return r, b.explainMissing(ctx, key, err)
}

// explainMissing turns the status 404 of a request for an object into ErrNotFound, unless the bucket is missing.
//
// Both cases have the same reason, and Google has in the past sent "No such object" for both. A listing tells them apart
// without a permission on the bucket itself. Listings cost more than reads, so Google's message is checked only once.
func (b *bucket) explainMissing(ctx context.Context, key string, err error) error {
	e := response(err)
	if e.status != http.StatusNotFound {
		return err
	}
	namesObject := e.mentions("no such object")
	if namesObject && b.checked.Load() {
		return objstore.ErrNotFound
	}
	page, err := b.list(ctx, key, "", 1)
	mayNotList := namesObject && errors.Is(err, objstore.ErrDenied)
	if err != nil && !mayNotList {
		return err
	}
	// A proxy that rejects the %2F in an object's path sends 404 for an object that exists. The error is not permanent,
	// because the object may also have been created between the two requests.
	if len(page.Objects) > 0 && page.Objects[0].Key == key {
		return errors.New("the store lists the object, but responds with HTTP 404 for it; " + checkEndpoint)
	}
	b.checked.Store(true)
	return objstore.ErrNotFound
}

func (b *bucket) List(ctx context.Context, prefix, token string) (objstore.Page, error) {
	return b.list(ctx, prefix, token, objstore.PageSize)
}

func (b *bucket) list(ctx context.Context, prefix, token string, limit int) (objstore.Page, error) {
	query := url.Values{
		"prefix":     {prefix},
		"maxResults": {strconv.Itoa(limit)},
		"fields":     {"kind,nextPageToken,items(name,size,timeCreated)"},
	}
	items, next, err := b.listItems(ctx, query, token)
	page := objstore.Page{Next: next}
	for _, item := range items {
		if objstore.CheckKey(item.Name) == nil { // skips the empty objects that Google's console names with a final /
			page.Objects = append(page.Objects, item.object())
		}
	}
	return page, err
}

func (b *bucket) listItems(ctx context.Context, query url.Values, token string) (_ []resource, next string, _ error) {
	if token != "" {
		query.Set("pageToken", token)
	}
	var listing struct {
		Kind          string
		NextPageToken string
		Items         []resource
	}
	err := b.call(ctx, request{method: http.MethodGet, target: b.target(b.objectsPath(), query)}, &listing)
	if err != nil {
		return nil, "", err
	}
	if listing.Kind != "storage#objects" { // any other JSON would pass for an empty bucket
		return nil, "", unexpected("it is not a list of objects")
	}
	return listing.Items, listing.NextPageToken, nil
}

func (b *bucket) Delete(ctx context.Context, keys []string) error {
	return httpstore.DeleteEach(ctx, keys, b.deleteObject)
}

func (b *bucket) deleteObject(ctx context.Context, key string) error {
	r := request{method: http.MethodDelete, target: b.target(b.objectPath(key), url.Values{})}
	_, err := retry(ctx, b.policy, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, b.explainMissing(ctx, key, b.call(ctx, r, nil))
	})
	return err
}

// AbortUploads does nothing. Unfinished resumable uploads cannot be listed, and expire after a week.
func (b *bucket) AbortUploads(context.Context, string, time.Time) error { return nil }
