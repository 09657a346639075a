package iceberg_test

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/iceberg"
)

const metadataText = `{
	"format-version": 2, "table-uuid": "u", "location": "s3://lake/t", "last-sequence-number": 2,
	"last-updated-ms": 2000, "last-column-id": 7, "current-schema-id": 0, "future": {"n": 9007199254740993},
	"schemas": [{"type": "struct", "schema-id": 0, "identifier-field-ids": [1], "fields": [
		{"id": 1, "name": "id", "required": true, "type": "long", "doc": "key", "future": 1},
		{"id": 2, "name": "m", "required": false, "type": {"type": "map", "key-id": 3, "key": "fixed[3]",
			"value-id": 4, "value-required": false, "value": {"type": "list", "element-id": 5, "element-required": true,
				"element": {"type": "struct", "fields": [{"id": 6, "name": "d", "required": false, "type": "decimal(9, 2)"}]}}}}
	]}],
	"default-spec-id": 0, "last-partition-id": 1000,
	"partition-specs": [{"spec-id": 0, "fields": [{"source-id": 1, "field-id": 1000, "name": "b", "transform": "bucket[4]"}]}],
	"default-sort-order-id": 0, "sort-orders": [{"order-id": 0, "fields": []}],
	"properties": {"a": "b"}, "current-snapshot-id": 9223372036854775807,
	"refs": {"main": {"snapshot-id": 9223372036854775807, "type": "branch", "min-snapshots-to-keep": 3}},
	"snapshots": [
		{"snapshot-id": 1, "sequence-number": 1, "timestamp-ms": 1000, "manifest-list": "l1", "schema-id": 0},
		{"snapshot-id": 9223372036854775807, "parent-snapshot-id": 1, "sequence-number": 2, "timestamp-ms": 2000,
			"manifest-list": "l2", "summary": {"operation": "append"}, "future": [null]}],
	"statistics": [{"snapshot-id": 1, "statistics-path": "p", "file-size-in-bytes": 5, "blob-metadata": []}],
	"snapshot-log": [{"snapshot-id": 1, "timestamp-ms": 1000}, {"snapshot-id": 9223372036854775807, "timestamp-ms": 2000}],
	"metadata-log": []
}`

func genericJSON(data []byte) (value any) {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	return must(&value, decoder.Decode(&value))
}

func TestMetadataKeepsMembersThatItDoesNotKnow(t *testing.T) {
	var zipped bytes.Buffer
	writer := gzip.NewWriter(&zipped)
	writer.Write([]byte(metadataText))
	writer.Close()
	written := must(json.Marshal(must(iceberg.ParseMetadata(zipped.Bytes()))))
	if !reflect.DeepEqual(genericJSON(written), genericJSON([]byte(metadataText))) {
		t.Errorf("got %s", written)
	}
}

func TestOtherFormatVersionsAreRejectedByName(t *testing.T) {
	const version1 = `{"format-version": 1, "table-uuid": "u", "location": "/t", "last-updated-ms": 1, "last-column-id": 1,
		"schema": {"type": "struct", "fields": [{"id": 1, "name": "a", "required": true, "type": "int"}]},
		"partition-spec": [{"source-id": 1, "name": "a", "transform": "identity"}],
		"current-snapshot-id": 5, "snapshots": [{"snapshot-id": 5, "timestamp-ms": 1, "manifest-list": "l"}]}`
	version3 := strings.NewReplacer(`"format-version": 2`, `"format-version": 3`, "fixed[3]", "variant").
		Replace(metadataText)
	for text, want := range map[string]string{version1: "format version 1", version3: "format version 3"} {
		if err := must(iceberg.ParseMetadata([]byte(text))).CheckWritable(); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	upgraded := must(applyText(must(iceberg.ParseMetadata([]byte(version1))), "",
		`{"action": "upgrade-format-version", "format-version": 2}`))
	if upgraded.CheckWritable() != nil || upgraded.Head("").ID != 5 || upgraded.Spec().Fields[0].FieldID != 1000 {
		t.Errorf("the upgraded table is %+v", upgraded)
	}
}

func applyText(base *iceberg.Metadata, requirements, updates string) (*iceberg.Metadata, error) {
	var request iceberg.CommitRequest
	text := fmt.Sprintf(`{"requirements": [%s], "updates": [%s]}`, requirements, updates)
	if err := json.Unmarshal([]byte(text), &request); err != nil {
		return nil, err
	}
	return iceberg.Apply(base, "s3://lake/t/metadata/00001-a.metadata.json", request, time.UnixMilli(5000))
}

func TestRequirements(t *testing.T) {
	base := must(iceberg.ParseMetadata([]byte(metadataText)))
	for requirement, want := range map[string]error{
		`"assert-create"`:                  iceberg.ErrConflict,
		`"assert-table-uuid", "uuid": "U"`: nil,
		`"assert-table-uuid", "uuid": "v"`: iceberg.ErrConflict,
		`"assert-ref-snapshot-id", "ref": "main", "snapshot-id": 9223372036854775807`: nil,
		`"assert-ref-snapshot-id", "ref": "main", "snapshot-id": 1`:                   iceberg.ErrConflict,
		`"assert-ref-snapshot-id", "ref": "main", "snapshot-id": null`:                iceberg.ErrConflict,
		`"assert-ref-snapshot-id", "ref": "new", "snapshot-id": null`:                 nil,
		`"assert-ref-snapshot-id", "ref": "new", "snapshot-id": 1`:                    iceberg.ErrConflict,
		`"assert-last-assigned-field-id", "last-assigned-field-id": 6`:                iceberg.ErrConflict,
		`"assert-last-assigned-partition-id", "last-assigned-partition-id": 999`:      iceberg.ErrConflict,
		`"assert-current-schema-id", "current-schema-id": 0`:                          nil,
		`"assert-current-schema-id"`:                                                  iceberg.ErrInvalid,
		`"assert-default-spec-id", "default-spec-id": 1`:                              iceberg.ErrConflict,
		`"assert-default-sort-order-id", "default-sort-order-id": 1`:                  iceberg.ErrConflict,
		`"assert-something-new"`:                                                      iceberg.ErrInvalid,
	} {
		if next, err := applyText(base, `{"type": `+requirement+`}`, ""); !errors.Is(err, want) ||
			err == nil && next != base {
			t.Errorf("%s: got %v, want %v", requirement, err, want)
		}
	}
	if text := string(
		must(json.Marshal(iceberg.AssertRef("main", nil))),
	); !strings.Contains(text, `"snapshot-id":null`) {
		t.Errorf("a required member is missing from %s", text)
	}
}

func TestInvalidUpdatesChangeNothing(t *testing.T) {
	base := must(iceberg.ParseMetadata([]byte(metadataText)))
	const column = `{"id": 9, "name": "a", "required": false, "type": "int"}`
	for update, want := range map[string]string{
		`"add-snapshot"`: "lacks a required member",
		`"add-snapshot", "snapshot": {"snapshot-id": 1, "manifest-list": "l"}`:                                                "already exists",
		`"add-snapshot", "snapshot": {"snapshot-id": 3, "parent-snapshot-id": 1, "sequence-number": 2, "manifest-list": "l"}`: "older than last sequence number 2",
		`"set-snapshot-ref", "ref-name": "b", "type": "branch", "snapshot-id": 3`:                                             "unknown snapshot",
		`"set-snapshot-ref", "ref-name": "main", "type": "tag", "snapshot-id": 1`:                                             `the type "tag"`,
		`"remove-snapshots", "snapshot-ids": [9223372036854775807]`:                                                           "branch main is at it",
		`"set-current-schema", "schema-id": -1`:                                                                               "no earlier update",
		`"set-current-schema", "schema-id": 4`:                                                                                "is missing",
		`"remove-partition-specs", "spec-ids": [0]`:                                                                           "is missing",
		`"add-schema", "schema": {"fields": [` + column + `, ` + column +
			`]}`: "the same ID",
		`"add-schema", "schema": {"identifier-field-ids": [9], "fields": [` + column +
			`]}`: "is optional",
		`"add-schema", "schema": {"fields": [{"id": 1, "name": "v", "type": "variant"}]}`: `"variant" is not a type`,
		`"add-schema", "schema": {"fields": [` + column +
			`]}}, {"action": "set-current-schema", "schema-id": -1`: `partition field "b"`,
		`"upgrade-format-version", "format-version": 3`: "version 3 is not supported",
		`"upgrade-format-version", "format-version": 1`: "downgrade",
		`"assign-uuid", "uuid": "v"`:                    "cannot change",
		`"add-encryption-key"`:                          "not supported",
	} {
		_, err := applyText(base, "", `{"action": "set-properties", "updates": {"a": "c"}}, {"action": `+update+`}`)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", update, err, want)
		}
		if strings.Contains(want, "sequence number 2") && !errors.Is(err, iceberg.ErrConflict) {
			t.Errorf("%s: got %v, want a conflict", update, err)
		}
	}
	if !reflect.DeepEqual(base, must(iceberg.ParseMetadata([]byte(metadataText)))) {
		t.Error("Apply has modified its input")
	}
}

func TestSnapshotLogHasNoGaps(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int"))
	var ids []int64
	for range 4 {
		ids = append(ids, f.add().ID)
	}
	f.update(iceberg.RemoveSnapshots(ids[1]))
	var logged []int64
	for _, entry := range f.table.Metadata.SnapshotLog {
		logged = append(logged, entry.SnapshotID)
	}
	if !slices.Equal(logged, ids[2:]) {
		t.Errorf("the log has %v, want %v", logged, ids[2:])
	}
}

func TestOldMetadataFilesAreRemovedOnRequest(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int"))
	f.update(iceberg.SetProperties(map[string]string{
		iceberg.PropertyDeleteOldMetadata: "true", iceberg.PropertyPreviousVersions: "2",
	}))
	for i := range 5 {
		f.update(iceberg.SetProperties(map[string]string{"n": fmt.Sprint(i)}))
	}
	if keys := f.store.Keys(""); len(keys) != 3 || !strings.Contains(keys[2], "/metadata/00006-") {
		t.Errorf("the store has %v", keys)
	}
}

func TestNewTableGetsFreshIDs(t *testing.T) {
	point := iceberg.Type{
		Kind:   iceberg.Struct,
		Fields: []iceberg.Field{{ID: 30, Name: "x", Required: true, Type: iceberg.Type{Kind: iceberg.Int}}},
	}
	request := iceberg.CreateRequest{
		Location: "s3://lake/t/",
		Schema: iceberg.Schema{IdentifierFieldIDs: []int{30}, Fields: []iceberg.Field{
			{ID: 20, Name: "point", Required: true, Type: point},
			{ID: 10, Name: "ts", Type: iceberg.Type{Kind: iceberg.Timestamp}},
		}},
		Spec: &iceberg.PartitionSpec{
			Fields: []iceberg.PartitionField{{SourceID: 10, Name: "day", Transform: iceberg.Day}},
		},
		WriteOrder: &iceberg.SortOrder{Fields: []iceberg.SortField{{30, iceberg.Identity, "asc", "nulls-first"}}},
	}
	m := must(iceberg.NewMetadata(request, "u", time.Now()))
	x, _ := m.Schema().FieldByName("point.x")
	got := fmt.Sprint(x.ID, m.Schema().IdentifierFieldIDs, m.LastColumnID, m.Spec().Fields, m.SortOrders, m.Location)
	if want := "3 [3] 3 [{2 1000 day day}] [{1 [{3 identity asc nulls-first}]}]s3://lake/t"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if point.Fields[0].ID != 30 {
		t.Error("the request was modified")
	}
}

func TestConcurrentSchemaChangesConflict(t *testing.T) {
	f := newFixture(t, iceberg.SchemaOf("id int"))
	must(iceberg.UpdateSchema(t.Context(), f.catalog, f.table, iceberg.SchemaOf("id int", "a string")))
	if _, err := iceberg.UpdateSchema(
		t.Context(), f.catalog, f.table, iceberg.SchemaOf("id int", "b long"),
	); !errors.Is(err, iceberg.ErrConflict) {
		t.Errorf("two columns got the same ID: %v", err)
	}
}

func FuzzApply(f *testing.F) {
	f.Add(`{"action": "add-spec", "spec": {"fields": [{"source-id": 1, "name": "t", "transform": "truncate[2]"}]}}`)
	f.Add(`{"action": "add-schema", "schema": {"fields": [{"id": 1, "name": "l", "type": {"type": "list"}}]}}`)
	f.Add(`{"action": "add-schema", "schema": {"fields": [{"id": 1, "name": "n", "type": null}, null]}}`)
	f.Add(`{"action": "remove-snapshots", "snapshot-ids": [1]}, {"action": "remove-snapshot-ref", "ref-name": "main"}`)
	base := must(iceberg.ParseMetadata([]byte(metadataText)))
	f.Fuzz(func(t *testing.T, updates string) {
		if next, err := applyText(base, "", updates); err == nil {
			must(iceberg.ParseMetadata(must(json.Marshal(next))))
		}
	})
}
