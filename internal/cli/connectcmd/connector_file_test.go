package connectcmd

import (
	"maps"
	"testing"
)

func TestConnectorPropertiesKeepWhiteSpace(t *testing.T) {
	const file = "name = s3 \r\nconnector.class = S3Sink \r\n" +
		`lines=|\r\n` + "\r\n" + `tab=\t` + "\r\n" + `prefix=\ [` + "\r\ncomma=, \r\nuri=http://h/ \t\r\n"
	want := map[string]string{
		"name": "s3", "connector.class": "S3Sink", "lines": "|\r\n", "tab": "\t", "prefix": " [", "comma": ", ",
		"uri": "http://h/",
	}
	got, err := parseFile([]byte(file), false)
	if err != nil || !maps.Equal(got.Config, want) {
		t.Errorf("got %q and the error %v, want %q", got.Config, err, want)
	}
}
