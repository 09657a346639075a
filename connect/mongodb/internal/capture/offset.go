package capture

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// This file converts between the reader's position and the stored source offset. The offset has Debezium's format, so
// that a user can switch between the two connectors without a new snapshot. Further state goes into members with the
// prefix ottla_, which Debezium ignores. An interrupted snapshot, for example, sets initsync, which makes Debezium
// start the snapshot again, while this connector continues after the _id in ottla_copy_after.

// noTime is the value of sec and ord where only the token is known.
const noTime = -1

// offset is the JSON form. The stream resumes after Token, or without a token, at the cluster time in Seconds and
// Order.
type offset struct {
	Seconds  int64  `json:"sec"`
	Order    int64  `json:"ord"`
	Token    string `json:"resume_token,omitempty"`
	Snapshot bool   `json:"initsync,omitempty"`
	reader.CopyOffset
	Selection string `json:"ottla_selection,omitempty"`   // see selectionOf
	Complete  string `json:"ottla_complete,omitempty"`    // the selection that the snapshot leaves out
	Warnings  string `json:"ottla_warnings,omitempty"`    // see cdc.Warnings
	Repairs   string `json:"ottla_repairs,omitempty"`     // see cdc.Repairs
	Requests  string `json:"ottla_incremental,omitempty"` // see incremental.Requests

	Collections string `json:"ottla_collections,omitempty"` // see knownCollections
}

// position is the offset that goes with a record. Most offsets are never committed, so the encoding is deferred to
// MarshalJSON.
type position struct {
	reader.Position
	selection, complete, warnings, repairs string
	collections                            string
	requests                               *incremental.Requests
}

func (p position) MarshalJSON() ([]byte, error) {
	o := offset{
		Seconds:     noTime,
		Order:       noTime,
		Token:       base64.StdEncoding.EncodeToString(p.Token),
		Snapshot:    p.Copy != nil,
		CopyOffset:  p.Copy.Offset(),
		Selection:   p.selection,
		Complete:    p.complete,
		Warnings:    p.warnings,
		Repairs:     p.repairs,
		Collections: p.collections,
	}
	if p.requests != nil {
		text, _ := json.Marshal(p.requests) // strings and numbers always encode
		o.Requests = string(text)
	}
	if p.Token == nil {
		o.Seconds = int64(p.Time.T)
		o.Order = int64(p.Time.I)
	}
	return json.Marshal(o)
}

func (o offset) position() (p reader.Position, err error) {
	switch {
	case o.Token != "":
		p.Token, err = parseToken(o.Token)
	case o.Seconds > 0:
		p.Time = bson.Timestamp{T: uint32(o.Seconds), I: uint32(max(0, o.Order))}
	case !o.Snapshot: // only a snapshot may start from the present
		err = errors.New("it needs resume_token, or sec and ord")
	}
	if err == nil && o.Snapshot {
		p.Copy, err = o.Copy()
	}
	if err != nil {
		return p, fmt.Errorf("invalid offset: %w", err)
	}
	return p, nil
}

// parseToken reads a token as BSON in base64, or as the hexadecimal _data of earlier versions of Debezium.
func parseToken(text string) (bson.Raw, error) {
	if _, err := hex.DecodeString(text); err == nil {
		return bson.Marshal(bsondoc.Of("_data", text))
	}
	token, err := base64.StdEncoding.DecodeString(text)
	if err != nil || bson.Raw(token).Validate() != nil {
		return nil, errors.New("resume_token must be a BSON document in base64, or its _data in hexadecimal")
	}
	return token, nil
}

// CheckOffset validates an offset that a user sets.
func CheckOffset(cfg connect.Config, partition, text []byte) error {
	var named struct {
		Server string `json:"server_id"`
	}
	if prefix := cfg.String("topic.prefix"); json.Unmarshal(partition, &named) != nil || named.Server != prefix {
		return fmt.Errorf(`invalid partition: it must be {"server_id":%q}`, prefix)
	}
	var o offset
	if err := json.Unmarshal(text, &o); err != nil {
		return fmt.Errorf("invalid offset: %w", err)
	}
	_, err := o.position()
	_, invalid := incremental.ParseRequests(o.Requests)
	return errors.Join(err, invalid)
}
