package java

import "testing"

// The expected values are what java.lang.String decodes from these bytes.
func TestStringReplacesInvalidUTF8AsJavaDoes(t *testing.T) {
	for b, want := range map[string]string{
		"":                         "",
		"topic":                    "topic",
		"тема 値":                   "тема 値",
		"a\xff":                    "a\ufffd",
		"\xff\xfe":                 "\ufffd\ufffd",
		"\xe2\x82":                 "\ufffd",
		"\xe2\x82a":                "\ufffda",
		"\xe2a":                    "\ufffda",
		"\xe0\x80\x80":             "\ufffd\ufffd\ufffd",
		"\xed\xa0\x80":             "\ufffd",
		"\xed\xbf\xbf":             "\ufffd",
		"\xed\xa0":                 "\ufffd",
		"\xed\xa0A":                "\ufffdA",
		"\xed\xa0\x80\x80":         "\ufffd\ufffd",
		"\xed\xa0\xbd\xed\xb8\x80": "\ufffd\ufffd",
		"\xf0\x9f\x92":             "\ufffd",
		"\xf0\x80\x80\x80":         "\ufffd\ufffd\ufffd\ufffd",
		"\xf4\x90\x80\x80":         "\ufffd\ufffd\ufffd\ufffd",
		"\xc0\x80":                 "\ufffd\ufffd",
		"\x80x\xbf":                "\ufffdx\ufffd",
		"\xf0\x9f\x92\xa9\xc3":     "\U0001f4a9\ufffd",
		"\ufffd":                   "\ufffd",
	} {
		if got := String([]byte(b)); got != want {
			t.Errorf("%q: got %q, want %q", b, got, want)
		}
	}
}
