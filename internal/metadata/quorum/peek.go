package quorum

import (
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/vfs"
)

// PeekImage returns the metadata in a metadata.log.dir of Ottla or of Apache Kafka, without a lock and without a
// change. The image is empty if the directory has no log, or one that only a start can read or repair.
func PeekImage(fsys vfs.FS, metaDir string, codecs *batch.Codecs) *image.Image {
	// With a result, the error only says that Ottla could not take over from Kafka.
	if f, _ := readKafkaLog(fsys, join(metaDir, metadataDirName), codecs); f != nil {
		return f.img
	}
	return image.Empty()
}
