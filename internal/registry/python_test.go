package registry

import (
	"net/http/httptest"
	"os/exec"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

func TestConfluentPythonSerializers(t *testing.T) {
	python := testbed.ConfluentPython(t)
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	writer := open(t, bootstrap)
	reader := open(t, bootstrap)
	first := httptest.NewServer(writer.Handler())
	second := httptest.NewServer(reader.Handler())
	defer first.Close()
	defer second.Close()
	testbed.Run(t, exec.Command(python, "testdata/serializers.py", first.URL, second.URL))
	// Python registered a descriptor. A client that sends text finds the same version.
	reader.run([][3]string{
		{
			"GET /subjects",
			"",
			`["address","address.json","avro-value","json-value","protobuf-value","shop/address.proto"]`,
		},
		{
			"POST /subjects/shop%2Faddress.proto",
			body(`syntax = "proto3"; package shop; message Address { string city = 1; }`, `"schemaType":"PROTOBUF"`),
			`~"version":1,`,
		},
	})
}
