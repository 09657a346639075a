package registry

import (
	"encoding/base64"
	"fmt"
	"slices"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/ottlatest"
)

type parseFunc = func(schemaType, text string, deps []format.Dependency) (format.Schema, error)

func (r instance) setParser(parse parseFunc) {
	s := r.store()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = s.state.clone()
	s.state.parseText = parse
}

func TestRegistrationParsesOnlySimilarSchemas(t *testing.T) {
	t.Parallel()
	r := open(t, ottlatest.NewCluster(t).Bootstrap()[0])
	var parsed []string
	r.setParser(func(schemaType, text string, deps []format.Dependency) (format.Schema, error) {
		parsed = append(parsed, text)
		return format.Parse(schemaType, text, deps)
	})
	imports := refersTo("common.proto", "common", 1)
	r.load(stored("common", 1, `syntax = "proto3"; message C {}`, protobufType))
	for i, c := range []struct {
		stored, respelled string
		more              []string
	}{
		{
			`syntax = "proto3"; import "common.proto"; message E%d { C c = 1; }`,
			`syntax="proto3";import "common.proto";message E%d{.C c=0x1;}// again`,
			[]string{protobufType, imports},
		},
		{
			`{"name":"n.R%d", "type":"record", "fields":[]}`,
			`{"type":"record","namespace":"n","name":"R%d","fields":[]}`,
			nil,
		},
		{`{"title": "T%d"}`, `{ "title":"T%d" }`, []string{jsonType}},
	} {
		const subjects = 400
		firstID := 1000 * (i + 1)
		var texts []string
		for n := range subjects {
			texts = append(texts, fmt.Sprintf(c.stored, n))
			r.load(stored(fmt.Sprint("s", firstID+n), firstID+n, texts[n], c.more...))
		}
		r.run([][3]string{
			{
				fmt.Sprintf("POST /subjects/new%d/versions", i),
				body(fmt.Sprintf(c.respelled, subjects), c.more...),
				fmt.Sprintf(`~"id":%d,`, firstID+subjects),
			},
			{
				fmt.Sprintf("POST /subjects/copy%d/versions", i),
				body(fmt.Sprintf(c.respelled, 7), c.more...),
				fmt.Sprintf(`~"id":%d,`, firstID+7),
			},
		})
		got := slices.DeleteFunc(slices.Clone(parsed), func(text string) bool { return !slices.Contains(texts, text) })
		if !slices.Equal(got, texts[7:8]) {
			t.Errorf("parsed %d stored schemas, want only %s", len(got), texts[7])
		}
	}
}

// slowSchema calls wait before each compatibility check.
type slowSchema struct {
	format.Schema
	wait func()
}

func (s slowSchema) CanRead(writer format.Schema) []format.Incompatibility {
	s.wait()
	return s.Schema.CanRead(writer)
}

// If a request waits for the blocked one, the test hangs.
func TestRequestsDoNotWaitForACompatibilityCheck(t *testing.T) {
	t.Parallel()
	r := open(t, ottlatest.NewCluster(t).Bootstrap()[0])
	r.run([][3]string{{"POST /subjects/s/versions", body(`"int"`), `~"id":1,`}})
	checking := make(chan struct{})
	resume := make(chan struct{})
	wait := sync.OnceFunc(func() {
		close(checking)
		<-resume
	})
	r.setParser(func(schemaType, text string, deps []format.Dependency) (format.Schema, error) {
		parsed, err := format.Parse(schemaType, text, deps)
		if text == `"long"` {
			parsed = slowSchema{parsed, wait}
		}
		return parsed, err
	})
	var registration sync.WaitGroup
	registration.Go(func() {
		r.run([][3]string{{"POST /subjects/s/versions", body(`"long"`), `~"version":2,"id":3,`}})
	})
	<-checking
	r.run([][3]string{
		{"PUT /config/other", `{"compatibility":"FULL"}`, "~FULL"},
		{"POST /subjects/other/versions", body(`"string"`), `~"id":2,`},
		{"GET /schemas/ids/1/schema", "", `"int"`},
		{"GET /subjects", "", `["other","s"]`},
	})
	close(resume)
	registration.Wait()
}

func TestSnapshotDoesNotChange(t *testing.T) {
	t.Parallel()
	r := open(t, ottlatest.NewCluster(t).Bootstrap()[0])
	for _, number := range []int{1, 3, 4} {
		r.load(storedVersion("s", number, 1, `"int"`))
	}
	before := r.store().snapshot()
	defer before.release()
	r.load(
		storedVersion("s", 2, 1, `"int"`),
		[2]string{`{"keytype":"DELETE_SUBJECT","subject":"s"}`, `{"version":3}`},
		[2]string{storedVersion("s", 4, 1, "")[0], ""},
	)
	for _, versions := range [][]*version{before.subjects["s"], before.ids[schemaID{id: 1}]} {
		if got := numbers(visible(versions, false)); !slices.Equal(got, []int{1, 3, 4}) {
			t.Errorf("the snapshot now has the versions %v", got)
		}
	}
	r.run([][3]string{{"GET /subjects/s/versions?deletedOnly=true", "", "[1,2,3]"}})
}

// Most of these repeat bug reports about other registries.
func TestEqualSchemasAndReferences(t *testing.T) {
	const proto3 = `syntax = "proto3"; `
	descriptor, err := proto.Marshal(&descriptorpb.FileDescriptorProto{
		Syntax:      new("proto3"),
		MessageType: []*descriptorpb.DescriptorProto{{Name: new("Binary")}},
	})
	if err != nil {
		t.Fatal(err)
	}
	protobuf := func(text string, more ...string) string { return body(proto3+text, append(more, protobufType)...) }
	const unordered = `enum E { Z = 0; B = 2; A = 1; } message M { oneof o { E b = 3; int32 a = 1; } string s = 2; }`
	const ordered = `message M { oneof o { int32 a = 1; E b = 3; } string s = 2; } enum E { Z = 0; A = 1; B = 2; }`
	const javaMap = `message N { repeated .N.PagesEntry pages = 1;
		message PagesEntry { option map_entry = true; string key = 1; int64 value = 2; } }`
	const withStruct = `import "google/protobuf/struct.proto"; message S { google.protobuf.Struct s = 1; }`
	user := avroRecord(`{"name":"f","type":"F"}`)
	fixed := func(size string) string { return `{"type":"fixed","name":"F","size":` + size + `}` }
	const needsNew = `import "b.proto"; import "c.proto"; message A { New n = 1; }`
	laterNew := refersTo("b.proto", "b", 1, "c.proto", "c", 2)
	usesName := func(definition string) string {
		schema := `{"$id":"test/user.json","properties":{"a":{"$ref":"name.json#/$defs/` + definition + `"}}}`
		return body(schema, jsonType, refersTo("name.json", "name", 1))
	}
	runScenarios(t, []scenario{{
		name: "spellings of other registries and clients",
		stored: [][2]string{
			stored("binary", 1, base64.StdEncoding.EncodeToString(descriptor), protobufType),
			stored("primitive", 2, `{"type": "string"}`),
			stored("m", 3, proto3+unordered, protobufType),
			stored("java", 4, proto3+javaMap, protobufType),
			stored("struct", 5, proto3+withStruct, protobufType),
		},
		steps: [][3]string{
			{"POST /subjects/a/versions", protobuf(`message Binary {}`), `~"id":1,`},
			{"POST /subjects/primitive", body(`"string"`), `~"id":2,`},
			{"POST /subjects/m?normalize=true", protobuf(unordered), `~"id":3,`},
			{"POST /subjects/b/versions?normalize=true", protobuf(ordered), `~"id":3,`},
			{"POST /subjects/m", protobuf(ordered), "!40403"},
			{"POST /subjects/java", protobuf(`message N { map<string, int64> pages = 1; }`), `~"id":4,`},
			{"POST /subjects/c/versions", protobuf(javaMap), `~"id":4,`},
			{"GET /schemas/ids/4?format=serialized", "", `~"schema"`},
			{
				"POST /subjects/struct",
				protobuf(`import "google/protobuf/struct.proto"; message S { .google.protobuf.Struct s = 1; }`),
				`~"id":5,`,
			},
		},
	}, {
		name: "the version of a reference is part of a schema",
		stored: [][2]string{
			stored("f", 1, fixed("1")),
			storedVersion("f", 2, 2, fixed("2")),
			stored("u", 3, user, refersTo("F", "f", 1)),
			stored("latest", 4, user, refersTo("F", "f", -1)),
		},
		steps: [][3]string{
			{"POST /subjects/u", body(user, refersTo("F", "f", 2)), "!40403"},
			{"POST /subjects/u/versions", body(user, refersTo("F", "f", 2)), "!409"},
			{"POST /subjects/v/versions", body(user, refersTo("F", "f", -1)), `~"subject":"f","version":2}`},
			{"POST /subjects/v/versions", body(user, refersTo("F", "f", 2)), `~"version":1,"id":5,`},
			{"POST /subjects/v/versions", body(user, refersTo("F", "f", 888899999)), "!42201"},
			{"POST /compatibility/subjects/latest/versions", body(user, refersTo("F", "f", 2)), "~true"},
			{"DELETE /subjects/u", "", "[1]"},
			{"DELETE /subjects/f/versions/1", "", "1"},
			{"PUT /config/f", `{"compatibility":"NONE"}`, "~NONE"},
			{"POST /subjects/f/versions", body(fixed("1")), `~"version":3,"id":1,`},
			{"GET /subjects/f/versions/1/schema?deleted=true", "", fixed("1")},
		},
	}, {
		name: "two versions of one import",
		stored: [][2]string{
			stored("c", 1, proto3+`message Old {}`, protobufType),
			storedVersion("c", 2, 2, proto3+`message Old {} message New {}`, protobufType),
			stored("b", 3, proto3+`import "c.proto"; message B { Old o = 1; }`, protobufType,
				refersTo("c.proto", "c", 1)),
			stored("earlier", 4, proto3+needsNew, protobufType, laterNew),
		},
		steps: [][3]string{
			{
				"POST /subjects/a/versions",
				protobuf(needsNew, refersTo("c.proto", "c", 2, "b.proto", "b", 1)),
				`~"id":5,`,
			},
			{"POST /subjects/earlier/versions", protobuf(needsNew, laterNew), `~"id":4,`},
			{"POST /subjects/new/versions", protobuf(needsNew, laterNew), "!42201"},
		},
	}, {
		name: "built-in and relative imports",
		stored: [][2]string{
			stored("name", 1, `{"$id":"name.json","$defs":{"name":{"type":"string"}}}`, jsonType),
			stored("kind", 2, proto3+`package my.events; enum Kind { A = 0; }`, protobufType),
		},
		steps: [][3]string{
			{"POST /subjects/j/versions", usesName("name"), `~"id":3,`},
			{"POST /subjects/k/versions", usesName("missing"), "!42201"},
			{
				"POST /subjects/p/versions",
				protobuf(`import "k.proto"; import "google/type/phone_number.proto"; import "confluent/type/variant.proto";
					message P { map<string, my.events.Kind> m = 1; oneof o { google.type.PhoneNumber p = 2;
					confluent.type.Variant v = 3; } }`, refersTo("k.proto", "kind", 1)),
				`~"id":4,`,
			},
			{"GET /schemas/ids/4?format=serialized", "", `~"schema":"CgdkZWZhdWx0`},
		},
	}, {
		name:   "imports keep IDs and schemas together",
		stored: [][2]string{stored("s", 1, `"int"`), stored("t", 1, `"int"`)},
		steps: [][3]string{
			{"DELETE /subjects/t", "", "[1]"},
			{"DELETE /subjects/t?permanent=true", "", "[1]"},
			{"GET /schemas/ids/1/schema?subject=t", "", `"int"`},
			{"PUT /mode?force=true", `{"mode":"IMPORT"}`, "~IMPORT"},
			{"POST /subjects/t/versions", body(`"int"`, `"id":9`), `~"id":9,`},
			{"POST /subjects/u/versions", body(`"long"`, `"id":9`), "!42205"},
			{"POST /subjects/u/versions", body(`"int"`, `"id":9`, withProperties(`"a":"b"`)), "!42205"},
			{"DELETE /mode", "", "~IMPORT"},
			{"POST /subjects/t/versions", body(`"int"`), `~"id":9,`},
			{"POST /subjects/u/versions", body(`"int"`), `~"id":1,`},
		},
	}, {
		name:   "a reference that is imported later",
		stored: [][2]string{stored("u", 2, " "+user, refersTo("F", "f", 1))},
		steps: [][3]string{
			{"POST /subjects/u", body(avroRecord(`{"name":"f","type":` + fixed("1") + `}`)), "!40403"},
			{"POST /subjects/f/versions", body(fixed("1")), `~"id":3,`},
			{"POST /subjects/u", body(user, refersTo("F", "f", 1)), `~"id":2,`},
		},
	}})
}
