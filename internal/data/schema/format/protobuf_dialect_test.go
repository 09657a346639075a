package format

import (
	"strings"
	"testing"
)

func TestConfluentsSpellingsOfOptions(t *testing.T) {
	const (
		head = `syntax = "proto3"; package io.confluent.shop; `
		meta = `import "confluent/meta.proto"; `
	)
	standard, err := ParseProtobuf(head+meta+`message M {
		option (.confluent.message_meta) = { params: [{key: "a", value: "1"}, {key: "b", value: "],"}] };
		string s = 1 [deprecated = true, (.confluent.field_meta) = { tags: ["PII", "X"], rules: {name: "r"} }]; }
		service S { rpc Get(shop.M) returns (shop.M); }`, nil)
	if err != nil {
		t.Fatal(err)
	}
	const confluents = `message M {
		option (confluent.message_meta).params = [{key: "a", value: "1"}, {key: "b", value: "],"}];
		string s = 1 [deprecated = true, (confluent.field_meta).tags = ["PII", "X"],
			(confluent.field_meta).rules = [{name: "r"}]]; }
		service S { rpc Get(shop.M) returns (shop.M); } // no line end`
	serialized, err := standard.Format("serialized")
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{head + meta + confluents, head + confluents, standard.Text(true), serialized} {
		parsed, err := ParseProtobuf(text, nil)
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if got, want := parsed.Identity(true), standard.Identity(true); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", text, got, want)
		}
	}
	importer := head + `import "m.proto"; message N { M m = 1; }`
	if _, err := ParseProtobuf(importer, []Dependency{{"m.proto", head + confluents}}); err != nil {
		t.Errorf("as a dependency: %v", err)
	}
	if _, err := ParseProtobuf(head+strings.Replace(confluents, ".tags", ".unknown", 1), nil); err == nil {
		t.Error("an unknown option is accepted")
	}
	for start := range confluents { // invalid text must not cause a panic
		standardOptions(confluents[start:])
		standardOptions(confluents[:start])
	}
}
