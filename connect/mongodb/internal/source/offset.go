package source

import (
	"encoding/json"
	"errors"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// This file converts between the reader's position and the offset format of MongoDB's Java connector, so that either
// connector can continue the other's stream. They differ during the initial copy. The Java connector stores a
// document's ID, and starts an interrupted copy again. This connector keeps the resume token from before the copy, and
// stores its progress in extra members, so that it can continue the copy without missing a change.

// offset is the JSON form. Copying is "true" while a copy is incomplete.
type offset struct {
	// ID is the resume token in JSON. During a copy, Java has the ID of a document here instead.
	ID      string `json:"_id"`
	Copying string `json:"copy,omitempty"`
	reader.CopyOffset
}

// position is the offset that goes with a record, and must have a token. Most offsets are never committed, so the
// encoding is deferred to MarshalJSON.
type position reader.Position

func (p position) MarshalJSON() ([]byte, error) {
	o := offset{ID: bsondoc.Format{}.Document(p.Token), CopyOffset: p.Copy.Offset()}
	if p.Copy != nil {
		o.Copying = "true"
	}
	return json.Marshal(o)
}

func (o offset) position() (p reader.Position, err error) {
	id, err := bsondoc.Parse(o.ID)
	// An ID that is no token is valid only during a copy by the Java connector. The copy then starts again from the
	// present.
	switch {
	case err != nil:
	case bsondoc.Has(id, "_data"):
		p.Token, err = bson.Marshal(id)
	case o.Copying == "":
		err = errors.New(`_id must be a resume token, such as {"_data": "82…"}, in a string`)
	}
	if err == nil && o.Copying != "" {
		p.Copy, err = o.Copy()
	}
	if err != nil {
		return p, fmt.Errorf("invalid offset: %w", err)
	}
	return p, nil
}

// CheckOffset validates an offset that a user sets.
func CheckOffset(_ connect.Config, _, text []byte) error {
	var o offset
	if err := json.Unmarshal(text, &o); err != nil {
		return fmt.Errorf("invalid offset: %w", err)
	}
	_, err := o.position()
	return err
}
