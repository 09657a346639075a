package reader

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect/internal/cdc"
)

// This file defines the names of collections, and the position from which a reader resumes. A position has two parts:
// the change stream's resume token, and the progress of an unfinished copy of existing documents. A task that stops in
// the middle of a snapshot needs both. It continues the copy after the last _id, and then starts the stream at the
// token from before the snapshot. Each source connector stores a position in its own offset format.

// Namespace names a collection. Without Collection it names a database, and the zero value names
// the whole deployment.
type Namespace struct{ Database, Collection string }

// ParseNamespace parses DATABASE or DATABASE.COLLECTION. A collection's name may contain dots.
func ParseNamespace(text string) Namespace {
	database, collection, _ := strings.Cut(text, ".")
	return Namespace{Database: database, Collection: collection}
}

func (n Namespace) String() string {
	if n.Collection == "" {
		return n.Database
	}
	return n.Database + "." + n.Collection
}

// Table returns the name as package cdc represents it, which treats a collection as a table.
func (n Namespace) Table() cdc.TableID { return cdc.TableID{Namespace: n.Database, Name: n.Collection} }

// Contains reports whether a collection is within n. System and temporary collections never are, and the whole
// deployment does not include MongoDB's internal databases.
func (n Namespace) Contains(collection Namespace) bool {
	switch {
	case strings.HasPrefix(collection.Collection, "system."), collection.Temporary():
		return false
	case n.Database == "":
		return collection.Database != "admin" && collection.Database != "config" && collection.Database != "local"
	}
	return n.Database == collection.Database && (n.Collection == "" || n.Collection == collection.Collection)
}

// Position is where a reader resumes. The zero value means the present. Token and Copy must not be modified, because
// the offsets of earlier records share them, and are encoded later.
type Position struct {
	// Token is the resume token after which the stream continues.
	Token bson.Raw
	// Time is where the stream starts if there is no token, unless it is zero.
	Time bson.Timestamp
	// Copy is the copy that must be completed before the stream continues, or nil.
	Copy *Copy
}

// Copy is the progress of a copy. The zero value is the start of a snapshot.
type Copy struct {
	// Namespace is the collection that is being read. The collections that sort before it are complete.
	Namespace Namespace
	// Only is set if the copy has no other collection, as after a rename.
	Only bool
	// After is the _id of the last document that was written, if the collection can resume there.
	After bson.RawValue
}

// CopyOffset is a Copy as members of an offset. The Java connectors ignore them.
type CopyOffset struct {
	Namespace string `json:"ottla_copy_ns,omitempty"`
	Only      bool   `json:"ottla_copy_only,omitempty"`
	After     string `json:"ottla_copy_after,omitempty"` // the BSON type and value, in base64
}

// Offset returns the members of an offset for c, which may be nil.
func (c *Copy) Offset() CopyOffset {
	if c == nil {
		return CopyOffset{}
	}
	o := CopyOffset{Namespace: c.Namespace.String(), Only: c.Only}
	if !c.After.IsZero() {
		// An _id can have almost any BSON type, which determines its place in the order, so the type is stored too.
		o.After = base64.StdEncoding.EncodeToString(append([]byte{byte(c.After.Type)}, c.After.Value...))
	}
	return o
}

// Copy is the inverse of Copy.Offset.
func (o CopyOffset) Copy() (*Copy, error) {
	c := &Copy{Namespace: ParseNamespace(o.Namespace), Only: o.Only}
	data, err := base64.StdEncoding.DecodeString(o.After)
	if err == nil && len(data) > 0 {
		c.After = bson.RawValue{Type: bson.Type(data[0]), Value: data[1:]}
		err = c.After.Validate()
	}
	if err != nil {
		return nil, fmt.Errorf("invalid ottla_copy_after: %w", err)
	}
	return c, nil
}

// tokenData returns the hexadecimal _data string of a resume token. These strings sort in the order of the stream.
func tokenData(token bson.Raw) string {
	data, _ := token.Lookup("_data").StringValueOK()
	return data
}

// tokenTime returns the cluster time with which a resume token starts.
func tokenTime(token bson.Raw) (_ bson.Timestamp, ok bool) {
	const (
		timestampType = 130
		prefixBytes   = 9 // the type, the seconds and the increment
	)
	text := tokenData(token)
	prefix, err := hex.DecodeString(text[:min(len(text), 2*prefixBytes)])
	if err != nil || len(prefix) < prefixBytes || prefix[0] != timestampType {
		return bson.Timestamp{}, false
	}
	return bson.Timestamp{T: binary.BigEndian.Uint32(prefix[1:]), I: binary.BigEndian.Uint32(prefix[5:])}, true
}
