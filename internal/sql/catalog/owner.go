package catalog

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/metadata/operation"
)

// A runner without credentials runs each query as the principal that created it. Clients write the catalog themselves,
// so an entry cannot just name that owner: a broker, which has authenticated the client, signs it.

// SignOperation takes a Digest, and returns a signature that names the caller as its owner. The result is "" if the
// broker knows of no need for owners.
const SignOperation = "sql.sign"

// A Digest is the SHA-256 of the value of an entry's record.
type Digest [sha256.Size]byte

// Content returns what the signature covers. Its first element keeps a client from having a connector's config signed.
// It is a stored format; see docs/formats/sql.md.
func (d Digest) Content() []byte { return fmt.Appendf(nil, `["query","%x"]`, d[:]) }

// An Ownership is the unverified claim of a record about its owner. It is zero if the record has none.
type Ownership struct {
	Signature string
	Digest    Digest
}

func ownershipOf(r *kgo.Record) Ownership {
	for _, h := range r.Headers {
		if h.Key == servicetopic.OwnerHeader {
			return Ownership{Signature: string(h.Value), Digest: sha256.Sum256(r.Value)}
		}
	}
	return Ownership{}
}

// Sign makes the client's principal the owner of a complete entry, if the cluster records owners. Only a node that runs
// queries as their owners creates the key, so Sign tries each broker, for at most timeout.
func Sign(ctx context.Context, client *kgo.Client, timeout time.Duration, e *Entry) error {
	value, err := e.encode()
	if err != nil {
		return err
	}
	digest := Digest(sha256.Sum256(value))

	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cluster, err := kadm.NewClient(client).BrokerMetadata(limited)
	if err != nil {
		return err
	}

	var unreachable error
	hasResponse := false
	for _, broker := range cluster.Brokers {
		limited, cancel := context.WithTimeout(ctx, timeout)
		signature, err := operation.Call[string](limited, client.Broker(int(broker.NodeID)), SignOperation, digest)
		cancel()
		switch {
		case signature != "":
			e.Ownership = Ownership{Signature: signature, Digest: digest}
			return nil
		case errclass.HasCode(err):
			return err
		case errclass.Unreachable(err), errors.Is(err, context.DeadlineExceeded):
			unreachable = err
		default: // the broker needs no owners, or does not know the request
			hasResponse = true
		}
	}
	if hasResponse {
		return ctx.Err()
	}
	return unreachable
}
