package client

import "github.com/twmb/franz-go/pkg/kgo"

// Compression returns the codec for a value of Kafka's compression.type, and whether there is one.
func Compression(name string) (_ kgo.CompressionCodec, ok bool) {
	codec, ok := map[string]kgo.CompressionCodec{
		"none":   kgo.NoCompression(),
		"gzip":   kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(),
		"lz4":    kgo.Lz4Compression(),
		"zstd":   kgo.ZstdCompression(),
	}[name]
	return codec, ok
}
