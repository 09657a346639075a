package sink

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"ottla.dev/ottla/connect/internal/bsondoc"
)

// A task repeats records after a crash. With random IDs, each of them would become a second document, so generated IDs
// are derived from the record's position. docs/formats/connect.md has the format.

// logHash identifies the part of a log that has a record. The leader epoch tells it from a record that a restore or an
// unclean election has replaced, and the name from the documents that another connector makes of the record.
func (r *record) logHash() [sha256.Size]byte {
	text := append(make([]byte, 0, 128), r.Assignment.TopicID[:]...)
	text = binary.BigEndian.AppendUint32(text, uint32(r.Origin.Partition))
	text = binary.BigEndian.AppendUint32(text, uint32(r.LeaderEpoch))
	text = append(append(append(text, r.Origin.Topic...), 0), r.connector...)
	return sha256.Sum256(text)
}

// objectID starts with the record's time, like any ObjectId. Within a second, the IDs of a partition follow its offsets.
func (r *record) objectID() (id bson.ObjectID) {
	hash := r.logHash()
	binary.BigEndian.PutUint32(id[:4], uint32(max(r.Timestamp.Unix(), 0)))
	binary.BigEndian.PutUint64(id[4:], binary.BigEndian.Uint64(hash[:])+uint64(r.Origin.Offset))
	return id
}

func (r *record) uuid(format string) any {
	const randomVersion = 4 // as the Java connector's
	hash := r.logHash()
	position := binary.BigEndian.AppendUint64(hash[:], uint64(r.Origin.Offset))
	id := uuid.NewHash(sha256.New(), uuid.Nil, position, randomVersion)
	if format == "binary" {
		return bson.Binary{Subtype: bson.TypeBinaryUUID, Data: id[:]}
	}
	return id.String()
}

// isRepeatedInsert reports whether an insert has failed only because an earlier delivery has stored its document.
func isRepeatedInsert(ctx context.Context, c *mongo.Collection, failure mongo.BulkWriteError) (bool, error) {
	const duplicateKey = 11000
	insert, isInsert := failure.Request.(*mongo.InsertOneModel)
	if !isInsert || failure.Code != duplicateKey {
		return false, nil
	}
	doc, _ := insert.Document.(bson.Raw)
	id := doc.Lookup("_id")
	if id.IsZero() { // a projector has removed it
		return false, nil
	}
	stored, err := c.FindOne(ctx, bsondoc.Of("_id", bsondoc.Of("$eq", id))).Raw()
	switch {
	case errors.Is(err, mongo.ErrNoDocuments):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("cannot compare a repeated insert with its document: %w", err)
	}
	isSame := func(a, b bson.RawElement) bool { return bytes.Equal(a, b) }
	return slices.EqualFunc(withoutID(stored), withoutID(doc), isSame), nil
}

// withoutID returns the other fields of a valid document. The server moves _id to the front.
func withoutID(doc bson.Raw) []bson.RawElement {
	elements, _ := doc.Elements()
	return slices.DeleteFunc(elements, func(e bson.RawElement) bool { return e.Key() == "_id" })
}

func isInsert(model mongo.WriteModel) bool {
	_, is := model.(*mongo.InsertOneModel)
	return is
}
