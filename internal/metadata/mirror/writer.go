package mirror

import (
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
)

const writerPrefix = "__ottla_standby-"

// WriterID returns the client ID with which a broker changes the offsets of groups for its standbys. A group
// coordinator accepts that only from the broker that coordinates standbys, and only in mirror topics.
func WriterID(broker model.NodeID) string { return writerPrefix + strconv.Itoa(int(broker)) }

// IsWriter reports whether a client ID is the WriterID of any broker.
func IsWriter(clientID string) bool { return strings.HasPrefix(clientID, writerPrefix) }
