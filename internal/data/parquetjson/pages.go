package parquetjson

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"regexp"
	"strings"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"
)

// This file has the checks and the tolerances for pages that the library lacks.

// An emptyCodec accepts no bytes as compressed data. Java's writer leaves them out for a page that has only nulls.
type emptyCodec struct{ compress.Codec }

func (c emptyCodec) Decode(dst, src []byte) ([]byte, error) {
	if len(src) == 0 {
		return dst[:0], nil
	}
	return c.Codec.Decode(dst, src)
}

func tolerateEmptyPages() parquet.FileOption {
	var codecs []compress.Codec
	for _, id := range []format.CompressionCodec{
		format.Snappy, format.Gzip, format.Brotli, format.Lz4, format.Zstd, format.Lz4Raw,
	} {
		codecs = append(codecs, emptyCodec{parquet.LookupCompressionCodec(id)})
	}
	return parquet.FileCompressionCodecs(codecs...)
}

// omitsDictionaryHeader reports whether a file is from a version of parquet-mr before 1.2.9, which leaves the header of
// the dictionary page out of a column chunk's size (PARQUET-816).
func omitsDictionaryHeader(createdBy string) bool {
	return regexp.MustCompile(`^parquet-mr($| version 1\.([01]\.|2\.[0-8]\b))`).MatchString(createdBy)
}

// checkDictionaries verifies the checksums of a row group's dictionary pages, since one damaged entry would change
// every row that uses it. It also corrects the sizes of the chunks, if they omit the headers of those pages.
func checkDictionaries(in io.ReaderAt, group *format.RowGroup, omitsHeader bool) error {
	const maxHeader = 256 // that of a dictionary page has only a few numbers
	for i := range group.Columns {
		chunk := &group.Columns[i].MetaData
		start := cmp.Or(chunk.DictionaryPageOffset, chunk.DataPageOffset)
		head := make([]byte, maxHeader)
		n, err := in.ReadAt(head, start)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		var header format.PageHeader
		unread := bytes.NewReader(head[:n])
		err = thrift.NewDecoder(new(thrift.CompactProtocol).NewReader(unread)).Decode(&header)
		if err != nil || header.Type != format.DictionaryPage { // the library reports an invalid header
			continue
		}
		headerSize := int64(n - unread.Len())
		if omitsHeader {
			chunk.TotalCompressedSize += headerSize
		}
		if header.CRC == 0 {
			continue
		}
		sum := crc32.NewIEEE()
		page := io.NewSectionReader(in, start+headerSize, int64(header.CompressedPageSize))
		if _, err := io.Copy(sum, page); err != nil {
			return err
		}
		if sum.Sum32() != uint32(header.CRC) {
			return fmt.Errorf("the dictionary of column %s does not match its checksum",
				strings.Join(chunk.PathInSchema, "."))
		}
	}
	return nil
}
