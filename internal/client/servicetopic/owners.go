package servicetopic

import (
	"errors"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

// OwnerHeader is the record header with the signature that names the owner of a connector or a query, the user as whom
// it runs. The signature is not in the record's value, because a backup removes a connector's secrets only from values
// that have exactly Kafka Connect's form. The name is a stored format; see docs/formats/connect.md.
const OwnerHeader = "ottla_owner"

// ErrOwnerDeleted means that a signature is valid, but its owner has been deleted since.
var ErrOwnerDeleted = errors.New("has been deleted")

// OwnersOperation responds with the OwnerChecks of a broker's node. A node of the core build does not serve it.
const OwnersOperation = "services.owners"

// OwnerChecks lists the kinds of jobs that a node runs as their owners, because their service has no credentials. Such
// a job runs only if the cluster has the key that signed its owner; see docs/formats/connect.md.
type OwnerChecks struct {
	Connectors bool `json:"connectors"`
	Queries    bool `json:"queries"`
}

// A signature is the value of OwnerHeader: "KEY MAC ADDRESS PRINCIPAL". It is empty for a job without an owner.
type signature string

func signatureOf(r *kgo.Record) signature {
	for _, h := range r.Headers {
		if h.Key == OwnerHeader {
			return signature(h.Value)
		}
	}
	return ""
}

// key returns the name of the SCRAM user whose key has made the signature.
func (s signature) key() string {
	name, _, _ := strings.Cut(string(s), " ")
	return name
}

// owner returns the principal that the signature names. Only a node can verify it.
func (s signature) owner() string {
	if fields := strings.SplitN(string(s), " ", 4); len(fields) == 4 {
		return fields[3]
	}
	return ""
}
