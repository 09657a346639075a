package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/worker/store"
)

// Owners lets a worker run each connector with the rights of its owner, the user whose request stored the config; see
// httpauth.ActorOf. If connectors had the rights of a worker inside a node, a user who may not read the topic payroll
// could create a sink that copies it elsewhere.
//
// The owner is stored in a signature over the config. A plain name would let any principal with Write on the config
// topic act as another principal.
type Owners interface {
	// Sign returns a text that names the owner of content.
	Sign(ctx context.Context, owner httpauth.Actor, content []byte) (string, error)
	// Verify returns the owner for whom Sign has returned a signature of content, on any worker.
	Verify(signature string, content []byte) (httpauth.Actor, error)
	// IsDeleted reports whether the owner in a signature has been deleted, so that Verify rejects the signature.
	IsDeleted(signature string) bool
	// Deletions returns a channel that receives when IsDeleted may have changed.
	Deletions() <-chan struct{}
	// ClientOptions returns the seed brokers and the dialer of a client that has the rights of an owner.
	ClientOptions(owner httpauth.Actor) []kgo.Opt
}

var errNoSender = errors.New("the worker has no credentials, and does not know for which user it acts")

var errAnonymous = errors.New("bootstrap.servers names the worker's own cluster, where the client would be " +
	"User:ANONYMOUS instead of the connector's owner; remove that property, or name a listener with authentication " +
	"and give the client credentials")

// signedContent returns the bytes that a signature covers. They include the group, so that a signature is not valid in
// another Connect cluster.
func (rt *runtime) signedContent(kind, connector string, values ...any) []byte {
	return encodeSigned(kind, rt.settings.String("group.id"), connector, values)
}

// encodeSigned defines a stored format; see docs/formats/connect.md.
func encodeSigned(kind, group, connector string, values []any) []byte {
	content, _ := json.Marshal([]any{kind, group, connector, values}) // strings always encode
	return content
}

// signConfig makes the sender of a request the owner of a config. It returns "" if connectors have no owners.
func (rt *runtime) signConfig(ctx context.Context, name string, config map[string]string) (string, error) {
	if rt.cfg.Owners == nil {
		return "", nil
	}
	sender := httpauth.ActorOf(ctx)
	if sender == (httpauth.Actor{}) {
		return "", errNoSender
	}
	return rt.cfg.Owners.Sign(ctx, sender, rt.signedContent("config", name, config))
}

// configOwner returns the owner of a connector's config, which is the zero value if connectors have no owners.
func (rt *runtime) configOwner(c store.Connector) (httpauth.Actor, error) {
	return rt.verify(c.Name, c.Signature, rt.signedContent("config", c.Name, c.Config))
}

// signTasks passes the owner of a config on to the task configs that were derived from it. Tasks run from the task
// configs alone, so these need their own signature.
func (rt *runtime) signTasks(ctx context.Context, c store.Connector, tasks []map[string]string) (string, error) {
	if rt.cfg.Owners == nil || len(tasks) == 0 {
		return "", nil
	}
	owner, err := rt.configOwner(c)
	if err != nil {
		return "", err
	}
	// Covering the config's signature ties the task configs to this version of the config.
	return rt.cfg.Owners.Sign(ctx, owner, rt.signedContent("tasks", c.Name, c.Signature, tasks))
}

// tasksOwner is like configOwner, for the task configs.
func (rt *runtime) tasksOwner(c store.Connector) (httpauth.Actor, error) {
	if len(c.Tasks) == 0 {
		return httpauth.Actor{}, nil
	}
	return rt.verify(c.Name, c.TasksSignature, rt.signedContent("tasks", c.Name, c.Signature, c.Tasks))
}

func (rt *runtime) verify(connector, signature string, content []byte) (owner httpauth.Actor, err error) {
	switch {
	case rt.cfg.Owners == nil:
		return owner, nil
	case signature == "":
		err = errors.New("it was not stored by a worker that records owners")
	default:
		owner, err = rt.cfg.Owners.Verify(signature, content)
	}
	if errors.Is(err, servicetopic.ErrOwnerDeleted) {
		return owner, fmt.Errorf("connector %s waits for a new owner, because %w. Review its config, and store it "+
			"again with `ottla connect create FILE --replace`, its `ottla connect capture` command or "+
			"PUT /connectors/%[1]s/config; it then continues as your user", connector, err)
	}
	if err != nil {
		return owner, fmt.Errorf("connector %s has no valid owner: %w. Review its config and store it with "+
			"PUT /connectors/%[1]s/config to run it as your user, or give the worker credentials in "+
			"ottla.connect.config", connector, err)
	}
	return owner, nil
}

// isSendersOwn reports whether storing a connector's config again would leave it with the same owner.
func (rt *runtime) isSendersOwn(ctx context.Context, c store.Connector) bool {
	if rt.cfg.Owners == nil {
		return true
	}
	owner, err := rt.configOwner(c)
	return err == nil && owner == httpauth.ActorOf(ctx) // the address counts too, because ACLs can name it
}

// ownerOptions returns the options that give a client the rights of the connector's owner. It is for a client without
// its own bootstrap.servers.
func (rt *runtime) ownerOptions(owner httpauth.Actor, overrides map[string]string) ([]kgo.Opt, error) {
	if slices.ContainsFunc(slices.Collect(maps.Keys(overrides)), isSecurity) {
		return nil, errors.New("a client with security properties of its own also needs bootstrap.servers; " +
			"without either, it has the rights of the connector's owner")
	}
	if owner == (httpauth.Actor{}) {
		return nil, errNoSender
	}
	return rt.cfg.Owners.ClientOptions(owner), nil
}

// anonymousGuard returns the options for a connector's client that has its own bootstrap.servers. These could name an
// unauthenticated listener of the worker's cluster, and User:ANONYMOUS at the worker's address may have more rights
// than the owner. So the dialer identifies the cluster behind each connection, and rejects that case.
func (rt *runtime) anonymousGuard(p *prepared, props map[string]string, files vfs.FS) ([]kgo.Opt, error) {
	protocol := strings.ToUpper(props["security.protocol"])
	if rt.cfg.IsAnonymous == nil || strings.HasPrefix(protocol, "SASL_") {
		return nil, nil
	}
	hasKeystore := strings.TrimSpace(props["ssl.keystore.location"]+props["ssl.keystore.key"]) != ""
	dial, err := client.IdentifyingDialer(props, files, func(cluster *kmsg.MetadataResponse) error {
		if !rt.cfg.IsAnonymous(cluster, protocol == "SSL" && hasKeystore) {
			return nil
		}
		if p.abort != nil {
			p.abort(fmt.Errorf("%s: %w", props["bootstrap.servers"], errAnonymous))
		}
		return errAnonymous
	})
	return []kgo.Opt{kgo.Dialer(dial)}, err
}

// failIfAnonymous calls run, and ends it with an error if anonymousGuard rejects one of its connections. A producer or
// consumer would otherwise retry forever, in a task that seems healthy.
func (p *prepared) failIfAnonymous(ctx context.Context, run func(context.Context) error) error {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	p.abort = abort
	err := run(ctx)
	if cause := context.Cause(ctx); errors.Is(cause, errAnonymous) {
		return cause
	}
	return err
}

// allowed reports whether the brokers give the connector's principal a permission.
func (h host) allowed(ctx context.Context, need httpauth.Permission) (bool, error) {
	return httpauth.SenderWith(func() ([]kgo.Opt, error) { return h.KafkaOptions(nil) }).Allowed(ctx, need)
}
