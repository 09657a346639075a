package schema_test

import (
	"bytes"
	"io/fs"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/data/schema"
	"ottla.dev/ottla/internal/text/textfile"
)

var files = map[string]string{
	"shop/order.avsc": `{"type": "record", "name": "Order", "fields": [
		{"name": "id", "type": "long"}, {"name": "who", "type": ["null", "string"], "default": null}, {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}}]}`,
	"shop/price.avsc": `{"type": "record", "name": "Price", "fields": [{"name": "article", "type": "string"},
		{"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2}},
		{"name": "before", "type": ["null", {"type": "fixed", "name": "Old", "size": 4, "logicalType": "decimal", "precision": 9, "scale": 3}], "default": null},
		{"name": "steps", "type": {"type": "array", "items": "Old"}, "default": []},
		{"name": "tax", "type": {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 1}, "default": "\u00BE"}]}`,
	"shop/either.avsc": `["string", {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 1}]`,
	"shop/mixed.avsc": `{"type": "record", "name": "Mixed", "namespace": "shop", "fields": [
		{"name": "p", "type": {"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2}},
		{"name": "u", "type": ["string", {"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 1}]},
		{"name": "d", "type": [{"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2}, "null"], "default": "\u0001"},
		{"name": "l", "type": {"type": "array", "items": {"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2}}, "default": ["\u0001"]},
		{"name": "r", "type": ["null", {"type": "record", "name": "A", "fields": [{"name": "s", "type": "string"}]}, {"type": "record", "name": "B", "fields": [{"name": "s", "type": "string"}, {"name": "t", "type": "string", "default": ""}]}], "default": null},
		{"name": "next", "type": ["null", "Mixed"], "default": null},
		{"name": "m", "type": {"type": "map", "values": ["long", "double", {"type": "enum", "name": "E", "symbols": ["X", "Y"]}]}, "default": {}}]}`,
	"shop/bytes.avsc": `"bytes"`,
	"order.proto":     `syntax = "proto3"; message Wrong { int64 id = 1; }`,
	"shop/lost.proto": `syntax = "proto3"; import "gone.proto"; message Lost { int64 id = 1; }`,
	"shop/zeros.avsc": `{"type": "record", "name": "Zeros", "fields": [{"name": "a", "type": "string"}, {"name": ` +
		`"b", "type": "int"}, {"name": "c", "type": {"type": "array", "items": "string"}}]}`,
	"shop/order.proto": `syntax = "proto3"; package shop; import "money.proto"; import "google/protobuf/timestamp.proto";
		message Order { int64 id = 1; string who = 2; Money price = 3; google.protobuf.Timestamp at = 4; }
		message Refund { int64 order_id = 1; }`,
	"shop/money.proto": `syntax = "proto3"; package shop; message Money { int32 cents = 1; }`,
	"proto/eu/shop/cart.proto": `syntax = "proto3"; package eu.shop; import "eu/money/euro.proto";
		message Cart { message Item { string article = 1; money.Euro price = 2; } repeated Item items = 1; map<string, Item> by = 2; }
		message Wish { message Item { string article = 1; } }`,
	"proto/eu/money/euro.proto": `syntax = "proto3"; package eu.money; message Euro { int32 cents = 1; }`,
	"shop/event.proto": `syntax = "proto3"; package shop; import "google/protobuf/any.proto"; import "order.proto";
		message Event { message Note { string text = 1; } repeated google.protobuf.Any details = 1; }`,
	"shop/marked.avsc":   "\xef\xbb\xbf\"string\"\r\n",
	"shop/comments.avsc": "/* Licence\n*/ {\"type\": \"int\", // why\n\"doc\": \"a \\\" // b\"}",
	"shop/comma.avsc":    "// x\n{\"type\": \"int\",\n}",
	"shop/wide.avsc":     "\xff\xfe\"\x00i\x00n\x00t\x00\"\x00",
	"shop/mac.proto":     "// Größe\rsyntax = \"proto3\";\rmessage Size { int32 n = 1; }\r",
	"shop/bad.proto":     `syntax = "proto3"; message {`,
	"shop/word.avsc":     `"string"`,
	"shop/bad.avsc":      `{"type": "recrod"}`,
}

func read(path string) ([]byte, error) {
	text, ok := files[strings.ReplaceAll(path, `\`, "/")]
	if !ok {
		return nil, &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	return []byte(text), nil
}

type open = func(string, schema.ReadFile) (
	toJSON, fromJSON func([]byte) ([]byte, error), fields map[string]textfile.Type, err error,
)

func TestRoundTrip(t *testing.T) {
	for _, c := range []struct {
		open        open
		spec, json  string
		frame, want string
	}{
		{schema.Avro, "shop/order.avsc", `{"id":7,"who":"anna","at":1700000000000}`, "\x00\x00\x00\x00\x2a", ""},
		{schema.Avro, "shop/order.avsc", `{"id":0,"at":0}`, "\x00\x00\x00\x00\x2a", `{"id":0,"who":null,"at":0}`},
		{schema.Avro, "shop/word.avsc", `anna`, "\x00\x00\x00\x00\x2a", `"anna"`},
		{schema.Avro, "shop/word.avsc", `7`, "\x00\x00\x00\x00\x2a", `"7"`},
		{
			schema.Avro,
			"shop/price.avsc",
			`{"article":"7","price":"12.50","before":"-0.125","steps":["1.000"],"tax":"1.9"}`,
			"\x00\x00\x00\x00\x2a",
			"",
		},
		{
			schema.Avro,
			"shop/price.avsc",
			`{"article":7,"price":12.5}`,
			"\x00\x00\x00\x00\x2a",
			`{"article":"7","price":"12.50","before":null,"steps":[],"tax":"-6.6"}`,
		},
		{schema.Avro, "shop/either.avsc", `anna`, "\x00\x00\x00\x00\x2a", `{"string":"anna"}`},
		{
			schema.Avro,
			"shop/mixed.avsc",
			`{"p":"12.50","u":{"string":"x"},"d":"0.01","l":["0.01"],"r":{"shop.B":{"s":"7","t":"t"}},` +
				`"next":{"p":"1.00","u":{"bytes":"1.5"},"d":null,"l":[],"r":{"shop.A":{"s":"a"}},"next":null,"m":{}},` +
				`"m":{"a":{"long":1},"b":{"double":1.5},"c":"Y"}}`,
			"\x00\x00\x00\x00\x2a", "",
		},
		{
			schema.Avro,
			"shop/mixed.avsc",
			`{"p":12.5,"u":"x","next":{"p":"1","u":"y","r":{"shop.B":{"s":7}}}}`,
			"\x00\x00\x00\x00\x2a",
			`{"p":"12.50","u":{"string":"x"},"d":"0.01","l":["0.01"],"r":null,"next":{"p":"1.00","u":{"string":"y"},` +
				`"d":"0.01","l":["0.01"],"r":{"shop.B":{"s":"7","t":""}},"next":null,"m":{}},"m":{}}`,
		},
		{schema.Avro, "shop/word.avsc", `{"a":1}`, "\x00\x00\x00\x00\x2a", `"{\"a\":1}"`},
		{schema.Avro, "shop/word.avsc", `7]`, "\x00\x00\x00\x00\x2a", `"7]"`},
		{schema.Avro, "shop/bytes.avsc", `7`, "\x00\x00\x00\x00\x2a", `"7"`},
		{schema.Avro, "shop/zeros.avsc", `{"a":"","b":-4,"c":["","","",""]}`, "\x00\x00\x00\x00\x2a", ""},
		{
			schema.Protobuf,
			"shop/order.proto:shop.Order",
			`{"id":"7","who":"anna","price":{"cents":150},"at":"2023-11-14T22:13:20Z"}`,
			"\x00\x00\x00\x00\x2a\x00",
			"",
		},
		{schema.Protobuf, "shop/order.proto:Refund", `{"order_id":"7"}`, "\x00\x00\x00\x00\x2a\x02\x02", ""},
		{
			schema.Protobuf,
			"proto/eu/shop/cart.proto:Cart.Item",
			`{"article":"pear","price":{"cents":5}}`,
			"\x00\x00\x00\x00\x2a\x04\x00\x00",
			"",
		},
		{schema.Protobuf, "proto/eu/shop/cart.proto:eu.money.Euro", `{"cents":5}`, "\x00\x00\x00\x00\x2a\x00", ""},
		{
			schema.Protobuf,
			"shop/event.proto",
			`{"details":[{"@type":"type.googleapis.com/shop.Event.Note","text":"own"},` +
				`{"@type":"type.googleapis.com/shop.Refund","order_id":"7"},` +
				`{"@type":"example.com/shop.Money","cents":5},{"@type":"type.googleapis.com/google.protobuf.Duration","value":"3s"}]}`, "\x00\x00\x00\x00\x2a\x00",
			"",
		},
		{schema.Avro, "shop/marked.avsc", `"anna"`, "\x00\x00\x00\x00\x2a", ""},
		{schema.Avro, "shop/comments.avsc", `7`, "\x00\x00\x00\x00\x2a", ""},
		{schema.Avro, "shop/wide.avsc", `7`, "\x00\x00\x00\x00\x2a", ""},
		{schema.Protobuf, "shop/mac.proto", `{"n":1}`, "\x00\x00\x00\x00\x2a\x00", ""},
		{schema.Protobuf, "shop/money.proto", `{"cents":0}`, "\x00\x00\x00\x00\x2a\x00", ""},
	} {
		toJSON, fromJSON, _, err := c.open(c.spec, read)
		if err != nil {
			t.Errorf("%s: %v", c.spec, err)
			continue
		}
		b, err := fromJSON([]byte(c.json))
		if err != nil {
			t.Errorf("%s: %v", c.json, err)
			continue
		}
		if c.want == "" {
			c.want = c.json
		}
		for _, head := range []string{"", c.frame} {
			got, err := toJSON(append([]byte(head), b...))
			if err != nil || !bytes.Equal(got, []byte(c.want)) {
				t.Errorf("%s with frame %q: got %s, %v; want %s", c.spec, head, got, err, c.want)
			}
		}
	}
}

func TestErrorMessages(t *testing.T) {
	for _, c := range []struct {
		open       open
		spec, want string
	}{
		{schema.Avro, "shop/none.avsc", "none.avsc"},
		{schema.Avro, "shop/bad.avsc", "shop/bad.avsc: "},
		{
			schema.Avro,
			"shop/comma.avsc",
			"line 3, column 1: invalid character '}' looking for beginning of object key string: JSON allows no trailing comma",
		},
		{schema.Protobuf, "shop/none.proto", "none.proto"},
		{schema.Protobuf, "none/order.proto", "none/order.proto"},
		{schema.Protobuf, "shop/lost.proto", "open shop/gone.proto"},
		{schema.Protobuf, "shop/bad.proto", "shop/bad.proto: bad.proto:1:28"},
		{
			schema.Protobuf,
			"shop/order.proto",
			"the file defines several messages (shop.Order, shop.Refund); select one with FILE.proto:MESSAGE",
		},
		{
			schema.Protobuf,
			"proto/eu/shop/cart.proto:Item",
			"ambiguous message name Item; use one of eu.shop.Cart.Item, eu.shop.Wish.Item",
		},
		{schema.Protobuf, "shop/order.proto:Bill", "message Bill not found; the file defines shop.Order, shop.Refund"},
	} {
		if _, _, _, err := c.open(c.spec, read); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.spec, err, c.want)
		}
	}
	avro, _, _, err := schema.Avro("shop/order.avsc", read)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := avro([]byte("\x02\x00\x00more")); err == nil || !strings.Contains(err.Error(), "4 trailing bytes") {
		t.Errorf("too many bytes: %v", err)
	}
	_, write, _, err := schema.Avro("shop/order.avsc", read)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := write([]byte(`{"id":1,"at":0}}{"id":2,"at":0}`)); err == nil ||
		!strings.Contains(err.Error(), "column 16") {
		t.Errorf("two values: %v", err)
	}
	protobuf, _, _, err := schema.Protobuf("shop/money.proto", read)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := protobuf([]byte{0, 1}); err == nil || !strings.Contains(err.Error(), "starts with a zero byte") {
		t.Errorf("half a frame: %v", err)
	}
}
