package settings

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/client/restclient"
)

// This file reads all schema versions of a registry with few requests, since a standby does that in every
// synchronization, and hosted registries limit the rate.
//
// With GET /schemas, 5,000 versions take about a dozen pages. A registry that lacks or denies that listing is read
// subject by subject, and the versions that are already copied are mostly not requested again. Either way, the registry
// can change during the read, and a version that is overlooked would be deleted in the copy.

// pageSize is the highest limit that Confluent's registry accepts by default.
const pageSize = 1000

// A versionKey names a version of a subject.
type versionKey struct {
	subject string
	number  int
}

func (k versionKey) String() string { return fmt.Sprintf("%s version %d", k.subject, k.number) }

type version struct {
	restclient.Version
	deleted bool // soft-deleted
}

func (v version) key() versionKey { return versionKey{v.Subject, v.Version.Version} }

func (v version) inventoryKey() []any { return []any{v.Subject, v.Version.Version, v.ID} }

// contents has the schemas of a registry.
type contents struct {
	// versions has the versions in all contexts, including soft-deleted versions.
	versions map[versionKey]version
	// aliases has the subjects that are aliases of other subjects, if the registry lists them.
	aliases []string
}

// read returns the contents of a registry. known has the versions that have already been copied from it.
func (reg registry) read(
	ctx context.Context, known map[versionKey]version, progress func(done, total int),
) (contents, error) {
	subjects, err := reg.EverySubject(ctx)
	if err != nil {
		return contents{}, err
	}
	all, err := reg.readListing(ctx)
	if isThrottled(err) { // reading each subject would take far more requests
		return contents{}, err
	}
	if err != nil { // not every registry has the listing, or allows it
		all = contents{versions: map[versionKey]version{}}
	}

	// Read each subject that the listing has not covered.
	listed := subjectsOf(all.versions)
	rest := slices.DeleteFunc(subjects, func(subject string) bool { return listed[subject] })
	found := make([][]version, len(rest))
	err = inParallel(ctx, len(rest), progress, func(ctx context.Context, i int) (err error) {
		if found[i], err = reg.readSubject(ctx, rest[i], known); err != nil {
			return fmt.Errorf("subject %s: %w", rest[i], err)
		}
		return nil
	})
	for _, v := range slices.Concat(found...) {
		all.versions[v.key()] = v
	}
	return all, err
}

func subjectsOf(versions map[versionKey]version) map[string]bool {
	subjects := map[string]bool{}
	for key := range versions {
		subjects[key.subject] = true
	}
	return subjects
}

// inParallel calls read for each index below n, until one call fails.
func inParallel(
	ctx context.Context, n int, progress func(done, total int), read func(context.Context, int) error,
) error {
	var done atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelReads)
	for i := range n {
		group.Go(func() error {
			if err := read(ctx, i); err != nil {
				return err
			}
			progress(int(done.Add(1)), n)
			return nil
		})
	}
	return group.Wait()
}

// A listedVersion is an element of the response to GET /schemas.
type listedVersion struct {
	restclient.Version
	Aliases []string `json:"aliases"`
}

func (v listedVersion) key() versionKey { return versionKey{v.Subject, v.Version.Version} }

// readListing reads GET /schemas twice, with and without soft-deleted versions. The difference shows which versions are
// deleted.
func (reg registry) readListing(ctx context.Context) (contents, error) {
	// In this order, a version that is registered between the two listings does not count as deleted.
	listed, err := reg.list(ctx, "deleted=true&aliases=true")
	if err != nil {
		return contents{}, err
	}
	live, err := reg.list(ctx, "deleted=false")
	if err != nil {
		return contents{}, err
	}
	all := contents{versions: make(map[versionKey]version, len(listed))}
	for key, v := range listed {
		// Such a version could not be imported. After this error, read requests each subject instead.
		if v.ID <= 0 || key.number <= 0 || v.Schema == "" {
			return contents{}, errors.New("the listing has an incomplete version")
		}
		_, isLive := live[key]
		all.versions[key] = version{v.Version, !isLive}
		all.aliases = append(all.aliases, v.Aliases...)
	}
	return all, nil
}

// list reads all pages of GET /schemas.
func (reg registry) list(ctx context.Context, query string) (map[versionKey]listedVersion, error) {
	all := map[versionKey]listedVersion{}
	var last versionKey
	for offset := 0; ; {
		var page []listedVersion
		// The prefix :*: selects the subjects of all contexts, the namespaces of a registry.
		path := fmt.Sprintf("/schemas?subjectPrefix=:*:&%s&offset=%d&limit=%d", query, offset, pageSize)
		if err := reg.Call.Get(ctx, path, &page); err != nil {
			return nil, err
		}
		before := len(all)
		// Pages overlap by one version. If that version is missing, a deletion has shifted the list, and other versions
		// may have been skipped.
		if before > 0 && !slices.ContainsFunc(page, func(v listedVersion) bool { return v.key() == last }) {
			return nil, errors.New("the listing has changed between two pages")
		}
		for _, v := range page {
			last = v.key()
			all[last] = v
		}
		// Only a page with nothing new is the end. A short page is not, since a registry may have a lower limit than
		// pageSize.
		if len(all) == before {
			return all, nil
		}
		offset += len(page) - 1
	}
}

// readSubject returns all versions of a subject, and takes as many as possible from known.
func (reg registry) readSubject(
	ctx context.Context, subject string, known map[versionKey]version,
) (versions []version, _ error) {
	// In this order, a version that is registered between the two requests does not count as deleted.
	numbers, err := reg.Versions(ctx, subject, true)
	if err != nil {
		return nil, err
	}
	live, err := reg.Versions(ctx, subject, false)
	// A subject whose versions are all soft-deleted is not found by this request.
	if err != nil && !restclient.IsNotFound(err) {
		return nil, err
	}

	// Go from the newest version to the oldest. If the newest known version still has its ID, the older known versions
	// need no request. If it has another ID, the subject has been deleted permanently and has started again, so all are
	// read.
	isUnchanged := false
	isCompared := false
	for _, number := range slices.Backward(numbers) {
		v, isKnown := known[versionKey{subject, number}]
		if !isKnown || !isUnchanged {
			knownID := v.ID
			if v.Version, err = reg.Version(ctx, subject, number, true); err != nil {
				return nil, err
			}
			if v.ID <= 0 {
				return nil, errors.New("the registry has returned a version without an ID")
			}
			if isKnown && !isCompared {
				isCompared = true
				isUnchanged = v.ID == knownID
			}
		}
		v.Subject = subject
		v.Version.Version = number
		v.deleted = !slices.Contains(live, number)
		versions = append(versions, v)
	}
	return versions, nil
}
