package jsonpointer

import "testing"

func TestText(t *testing.T) {
	const document = ` {"a": {"b/c": [1, "tw\u006f"], "~1": 12345678901234567890}, "n": null, "t": true} `
	for pointer, want := range map[string]string{
		"/a/b~1c/0": "1", "/a/b~1c/1": "two", "/a/~01": "12345678901234567890",
		"/a/b~1c/2": "", "/a/b~1c/-1": "", "/a": "", "/n": "", "/n/x": "", "/t": "", "/missing/x": "",
	} {
		got, ok := Parse(pointer).Text([]byte(document))
		if got != want || ok != (want != "") || Check(pointer) != nil {
			t.Errorf("%s: got %q, %v, want %q", pointer, got, ok, want)
		}
	}
	if Check("id") == nil || Check("/a~2") == nil {
		t.Error("Check accepts an invalid pointer")
	}
}
