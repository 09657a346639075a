package s3

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

func TestSeparatorKeepsWhiteSpace(t *testing.T) {
	for _, separator := range []string{"\n", " |\r\n", ""} {
		r := newRig(t, startFake(t, false))
		s := r.open("format.class=ByteArrayFormat", "flush.size=2", "format.bytearray.separator="+separator)
		r.write(s,
			connecttest.SinkRecords(0, connect.Record{Topic: "t", Value: "a"}, connect.Record{Topic: "t", Value: "b"}))
		r.wantObjects(map[string]string{"topics/t/partition=0/t+0+0000000000.bin": "a" + separator + "b" + separator})
	}
}

func TestNestedFieldOfNullOrWithDots(t *testing.T) {
	address := record("Address", "country", of(connect.TypeString), "DE")
	order := record("Order", "to", address.Schema.AsOptional(), nil, "a.b", of(connect.TypeString), "flat")
	for name, want := range map[string]any{"to.country": nil, "a.b": "flat"} {
		if got, err := nestedField(order, name); got != want || err != nil {
			t.Errorf("%s: got %v (%v), want %v", name, got, err, want)
		}
	}
}

// Presigning only computes a URL, so this test sends no request.
func TestRegionIsNotReplaced(t *testing.T) {
	for _, c := range []struct{ store, region, bucket, want string }{
		{"", "eu-west-1", "a.b", "s3.eu-west-1.amazonaws.com"},
		{"", "us-east-1", "abc", "s3.us-east-1.amazonaws.com"},
		{"", "cn-north-1", "abc", "s3.cn-north-1.amazonaws.com.cn"},
		{"", "eusc-de-east-1", "a.b", "s3.eusc-de-east-1.amazonaws.eu"},
		{"s3.amazonaws.com", "eu-west-1", "abc", "s3.eu-west-1.amazonaws.com"},
		{"s3-fips.us-east-2.amazonaws.com", "us-east-2", "abc", "s3-fips.us-east-2.amazonaws.com"},
		{"127.0.0.1:9000", "garage", "abc", "127.0.0.1:9000"},
		{"", "eu-west-9", "abc", "s3.eu-west-9.amazonaws.com"},
		{"s3.amazonaws.com", "eu-west-9", "abc", "s3.eu-west-9.amazonaws.com"},
		{"s3.dualstack.eu-west-9.amazonaws.com", "eu-west-9", "abc", "s3.dualstack.eu-west-9.amazonaws.com"},
		{"", "eu-west-9", "a.b", "without dots"},
		{"", "east-1", "abc", "unknown region"},
		{"s3.amazonaws.com", "EU-WEST-1", "abc", "unknown region"},
		{"s3.eu-west-1.amazonaws.com", "us-west-2", "abc", "store.url is in eu-west-1"},
	} {
		b, err := newBucket(connecttest.Env(t, Plugins().Connectors[0].Config, map[string]string{
			"store.url":             c.store,
			"s3.region":             c.region,
			"s3.bucket.name":        c.bucket,
			"format.class":          "JsonFormat",
			"flush.size":            "1",
			"aws.access.key.id":     "key",
			"aws.secret.access.key": "secret",
		}))
		var target *url.URL
		if err == nil {
			target, err = b.client.PresignedGetObject(t.Context(), c.bucket, "object", time.Minute, nil)
		}
		if got := fmt.Sprint(target, err); !strings.Contains(got, c.want) {
			t.Errorf("%s in %s: got %s, want %s", c.store, c.region, got, c.want)
		}
	}
}
