package sql

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
)

// This file decides when a missing schema registry ends a query. Without a registry, every field of an Avro record
// would be NULL, and an INSERT … SELECT would commit these NULLs. But serialized data is recognized only by a zero byte
// and a schema ID at its start, and a binary integer can look the same. So a query fails only if it needs the fields,
// and the ID is plausible.

// ErrRegistry is wrapped by the error of a query that needs a schema and cannot get it.
var ErrRegistry = errors.New("the schema registry is unavailable")

func registryFailure(err error) error { return fmt.Errorf("%w: %w", ErrRegistry, err) }

// NoRegistry returns the error for a decode.Registry when the user has configured no registry, and none is at the
// default address. Unlike decode.Unavailable, it fails only the queries that read fields of data with a schema ID.
func NoRegistry(cause error) error {
	// The cause is not wrapped, because decode.IsTemporary would find a network error in it.
	return fmt.Errorf("%w, and none was found: %s", decode.ErrNoRegistry, cause.Error())
}

// requireSchema returns the error from decoding a key or value whose fields a query needs. If a serializer has probably
// written the data, a missing registry counts as an unavailable registry.
func requireSchema(r *kgo.Record, part decode.Part, err error) error {
	const maxLikelyID = 1 << 24 // registries count from 1
	if !errors.Is(err, decode.ErrNoRegistry) {
		return err
	}
	frame, _ := decode.FrameOf(r, part)
	// A schema ID in a header cannot be a coincidence of the data's first bytes.
	if frame.InHeader || frame.ID.Number > 0 && frame.ID.Number < maxLikelyID {
		return decode.Unavailable(err)
	}
	return err
}

// needsSchema reports whether the row of a record would be wrong without the schema of its value.
func (d *decoder) needsSchema(r *kgo.Record) bool {
	// A time from Kafka's LongSerializer starts like a schema ID. SELECT * for display should still show such a value.
	const longSize = 8
	showsLong := d.showsText && len(d.fields) == 0 && len(r.Value) == longSize
	// parses is false if the query reads no field, as for count(*). With allowStale, the user accepts the NULLs.
	return d.parses && !d.allowStale && !showsLong
}
