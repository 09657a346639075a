package formats

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/cmd/protoc-gen-go/testdata/imports"
	imported "google.golang.org/protobuf/cmd/protoc-gen-go/testdata/imports/test_a_1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/ottlatest/registrytest"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/internal/graph"
)

type order struct {
	Total    int64  `json:"total"`
	Currency string `json:"currency"`
}

const (
	orderV1 = `{"type":"record","name":"Order","fields":[{"name":"total","type":"int"}]}`
	orderV2 = `{"type":"record","name":"Order","fields":[{"name":"total","type":"int"},
		{"name":"currency","type":"string","default":"EUR"}]}`
	orderJSON = `{"type":"object","properties":{"total":{"type":"integer","minimum":0},"currency":{"type":"string"}}}`

	keyV1 = `"string"`
	keyV2 = `{"type":"string","connect.name":"Customer"}`
)

func newTestRegistry(t *testing.T) *Registry { return NewRegistry(registrytest.NewInMemory(t), nil) }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// register returns the prefix of the data that has the schema.
func register(t *testing.T, r *Registry, subject, schemaType, text string) []byte {
	s := restclient.Submission{Subject: subject, Content: restclient.Content{Type: schemaType, Schema: text}}
	return []byte{0, 0, 0, 0, byte(must(r.client.Register(t.Context(), s)).ID)}
}

func valuesOf[T any](topic string, s streams.Serde[T]) streams.Serde[T] {
	return s.(*serde[T]).ForTopic(graph.TopicPart{Topic: topic})
}

func checkSubjects(t *testing.T, r *Registry, want ...string) {
	t.Helper()
	if got := must(r.client.Subjects(t.Context(), false)); !slices.Equal(got, want) {
		t.Errorf("the subjects are %q, want %q", got, want)
	}
}

func TestWireFormatOfStructs(t *testing.T) {
	r := newTestRegistry(t)
	register(t, r, "proto-value", "PROTOBUF",
		`syntax = "proto3"; message Order { int64 total = 1; string currency = 2; }`)
	for _, c := range []struct {
		topic string
		serde streams.Serde[order]
		want  string
	}{
		{"proto", Latest[order](r), "\x00\x00\x00\x00\x01\x00\x08\x07\x12\x01X"},
		{"avro", Avro[order](r, orderV2), "\x00\x00\x00\x00\x02\x0e\x02X"},
		{"avro", Avro[order](r, orderV2, LookupOnly()), "\x00\x00\x00\x00\x02\x0e\x02X"},
		{
			"json",
			JSONSchema[order](r, orderJSON, Subject("Order")),
			"\x00\x00\x00\x00\x03" + `{"total":7,"currency":"X"}`,
		},
	} {
		s := valuesOf(c.topic, c.serde)
		data, err := s.Append([]byte("dst"), order{7, "X"})
		if string(data) != "dst"+c.want || err != nil {
			t.Fatalf("%s: got %q, %v; want %q", c.topic, data, err, c.want)
		}
		var back order
		if err := s.Decode([]byte(c.want), &back); back != (order{7, "X"}) || err != nil {
			t.Errorf("%s: read %v, %v", c.topic, back, err)
		}
	}
	checkSubjects(t, r, "Order", "avro-value", "proto-value")
}

func TestProtobufImportsBecomeReferences(t *testing.T) {
	r := newTestRegistry(t)
	message := &imports.All{Am1: &imported.M1{}}
	data := must(valuesOf("t", Protobuf[*imports.All](r)).Append(nil, message))
	version := must(r.client.Version(t.Context(), "t-value", restclient.Latest, false))
	path := imported.File_cmd_protoc_gen_go_testdata_imports_test_a_1_m1_proto.Path()
	if !slices.Contains(version.References, restclient.Reference{Name: path, Subject: path, Version: 1}) {
		t.Errorf("the references are %v", version.References)
	}
	for _, s := range []streams.Serde[*imports.All]{Protobuf[*imports.All](r, LookupOnly()), Latest[*imports.All](r)} {
		var back *imports.All
		again := must(valuesOf("t", s).Append(nil, message))
		err := valuesOf("t", s).Decode(data, &back)
		if !bytes.Equal(again, data) || !proto.Equal(back, message) {
			t.Errorf("wrote %q and then %q; read %v, %v", data, again, back, err)
		}
	}
}

func TestProtobufMessageIndexes(t *testing.T) {
	type nested = *descriptorpb.DescriptorProto_ReservedRange // the second message in the third
	s := valuesOf("t", Protobuf[nested](newTestRegistry(t)))
	const want = "\x00\x00\x00\x00\x01" + "\x04\x04\x02" + "\x08\x07"
	if data, err := s.Append(
		nil, &descriptorpb.DescriptorProto_ReservedRange{Start: new(int32(7))},
	); string(data) != want {
		t.Fatalf("got %q, %v; want %q", data, err, want)
	}
	var back nested
	if err := s.Decode([]byte(want), &back); back.GetStart() != 7 || err != nil {
		t.Errorf("read %v, %v", back, err)
	}
	err := s.Decode([]byte("\x00\x00\x00\x00\x01"+"\x04\x04\x00"+"\x08\x07"), &back)
	if err == nil || errors.Is(err, graph.ErrUnavailable) {
		t.Errorf("with another message of the file: got %v", err)
	}
}

func TestOnlyTheDataIsTheFaultOfARecord(t *testing.T) {
	failing := func(status int) *Registry {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if status == http.StatusForbidden && !strings.HasSuffix(r.URL.Path, "/versions") {
				w.WriteHeader(http.StatusNotFound)
				return
			}
			w.WriteHeader(status)
		}))
		t.Cleanup(server.Close)
		return NewRegistry(server.URL, server.Client())
	}
	r := newTestRegistry(t)
	text := register(t, r, "text-value", "AVRO", `"string"`)
	register(t, r, "old-value", "AVRO", orderV1)
	write := func(topic string, s streams.Serde[order], v order) error {
		_, err := valuesOf(topic, s).Append(nil, v)
		return err
	}
	read := func(topic string, s streams.Serde[order], data []byte) error {
		return valuesOf(topic, s).Decode(data, new(order))
	}
	_, withoutTopic := Avro[order](r, orderV2).Append(nil, order{})
	for _, c := range []struct {
		err      error
		want     string
		ofRecord bool
	}{
		{write("t", Avro[order](failing(503), orderV2), order{}), "HTTP 503", false},
		{write("t", Avro[order](failing(403), orderV2), order{}), "allow the operation Write", false},
		{write("text", Avro[order](r, orderV2), order{}), "HTTP 409", false},
		{write("none", Avro[order](r, orderV2, LookupOnly()), order{}), "not registered", false},
		{write("none", Latest[order](r), order{}), "ottla schema register", false},
		{write("none", Avro[order](r, orderV1), order{}), "the schema lacks the field currency", false},
		{write("old", Latest[order](r), order{}), "the schema lacks the field currency", false},
		{withoutTopic, "no subject", false},
		{write("avro", Avro[order](r, orderV2), order{Total: 1 << 40}), "does not fit", true},
		{write("json", JSONSchema[order](r, orderJSON), order{Total: -1}), "does not fit", true},
		{read("t", Avro[order](failing(503), orderV2), text), "HTTP 503", false},
		{read("text", Avro[order](r, orderV2), text), "cannot read schema 1", false},
		{read("avro", Avro[order](r, orderV2), text), "cannot read schema 1", true},
		{read("avro", Avro[order](r, orderV2), []byte("{}")), "no schema ID", true},
	} {
		if c.err == nil || !strings.Contains(c.err.Error(), c.want) ||
			errors.Is(c.err, graph.ErrUnavailable) == c.ofRecord {
			t.Errorf("got %v; want %q, as the fault of the record: %v", c.err, c.want, c.ofRecord)
		}
	}
	checkSubjects(t, r, "avro-value", "json-value", "old-value", "text-value")
}

func TestOnlyTheFirstSchemaOfKeysIsRegistered(t *testing.T) {
	r := newTestRegistry(t)
	write := func(schema string) error {
		_, err := streams.NewTopic("t", Avro[string](r, schema), Latest[order](r)).Key.Append(nil, "k")
		return err
	}
	if err := write(keyV1); err != nil {
		t.Fatal(err)
	}
	if err := write(keyV2); !errors.Is(err, graph.ErrUnavailable) || !strings.Contains(err.Error(), "move every key") {
		t.Errorf("with a second schema: got %v", err)
	}
	register(t, r, "t-key", "AVRO", keyV2)
	if err := write(keyV2); err != nil {
		t.Errorf("after the user has registered the second schema: %v", err)
	}
}
