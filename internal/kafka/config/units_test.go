package config_test

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
)

func TestWithoutUnit(t *testing.T) {
	for _, c := range [][3]string{
		{"retention.ms", "7d", "604800000"},
		{"retention.ms", "-1", "-1"},
		{"retention.bytes", "10GB", "10000000000"},
		{"retention.bytes", "1.5 GiB", "1610612736"},
		{"log.segment.bytes", "100m", "100000000"},
		{"producer_byte_rate", "5MB/s", "5000000"},
		{"retention.bytes", "512B", "512"},
		{"retention.bytes", "1,5GB", "1,5GB"},
		{"retention.bytes", "1.000MB", "1.000MB"},
		{"retention.bytes", "-1GB", "-1GB"},
		{"retention.ms", "10GB", "10GB"},
		{"max.connection.creation.rate", "1k", "1k"},
	} {
		if got := config.WithoutUnit(c[0], c[1]); got != c[2] {
			t.Errorf("%s=%s became %s, want %s", c[0], c[1], got, c[2])
		}
	}
}
