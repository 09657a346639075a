package point

import (
	"encoding/binary"
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// A restore point includes the cluster's metadata: topics, configs, ACLs and users. Some of it, such as SCRAM
// credentials or a broker's ssl.key.password, must not be readable with mere access to the bucket. This file therefore
// encodes the metadata as two lists of length-prefixed records, so that the secrets can be encrypted or left out while
// the rest can be restored without a key.

// EncodeMetadata encodes the records of an image in two lists. public may be stored as it is. The caller must encrypt
// or discard secret. found counts and names the secrets.
func EncodeMetadata(img *image.Image) (public, secret []byte, found Secrets) {
	level := img.Feature(feature.MetadataVersion)
	for r := range img.Records() {
		if leftOut(r) {
			continue
		}
		list := &public
		if found.note(r) {
			list = &secret
		}
		framed := record.AppendFramed(nil, r, record.MetadataVersionOf(r.Type(), level))
		*list = binary.AppendUvarint(*list, uint64(len(framed)))
		*list = append(*list, framed...)
	}
	return public, secret, found
}

// leftOut reports whether a record is useless for a restore, or is safest if it is not stored at all.
func leftOut(r record.Metadata) bool {
	c, ok := r.(*record.ConfigRecord)
	return ok && image.ResourceOf(c).Kind().Row().Restore == pseudotopic.NotBackedUp
}

// note reports whether a record is secret, and if so adds it to s.
func (s *Secrets) note(r record.Metadata) bool {
	switch r := r.(type) {
	case *record.UserScramCredentialRecord:
		s.Credentials++
		return true
	case *record.DelegationTokenRecord:
		s.Tokens++
		return true
	case *record.ConfigRecord:
		if r.ResourceType != image.BrokerConfig || !secretConfig(r.Name) {
			return false
		}
		owner := "all brokers"
		if r.ResourceName != "" {
			owner = "broker " + r.ResourceName
		}
		s.Configs = append(s.Configs, owner+": "+r.Name)
		return true
	}
	return false
}

// secretConfig reports whether a broker's config may hold a secret. Like Kafka, it treats an unknown config as secret.
func secretConfig(name string) bool {
	if p, ok := config.Lookup(name); ok {
		return p.Sensitive()
	}
	// The name of a listener, and possibly of a SASL mechanism, may precede the property.
	rest, more := strings.CutPrefix(name, "listener.name.")
	for more {
		_, rest, more = strings.Cut(rest, ".")
		if p, ok := config.Lookup(rest); ok {
			return p.Sensitive()
		}
	}
	return true
}

// decodeMetadata decodes one of the lists of EncodeMetadata.
func decodeMetadata(data []byte) (records []record.Metadata, _ error) {
	for len(data) > 0 {
		size, n := binary.Uvarint(data)
		if n <= 0 || size > uint64(len(data)-n) {
			return nil, fmt.Errorf("%w: metadata record %d is cut short", ErrCorrupt, len(records))
		}
		r, _, err := record.DecodeFramed(data[n:][:size])
		if err != nil {
			return nil, fmt.Errorf("metadata record %d of the backup: %w", len(records), err)
		}
		records = append(records, r)
		data = data[n:][size:]
	}
	return records, nil
}
