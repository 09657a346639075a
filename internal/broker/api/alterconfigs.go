package api

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/topicpolicy"
	"ottla.dev/ottla/internal/security/acl"
)

// The controller stores all configs, but it cannot validate all of them. Whether a new keystore path for broker 2
// works, for example, depends on that broker's files. A change therefore passes through these handlers twice. The
// broker that receives it validates it and forwards it. On the controller's listener, the same handler authorizes it.
//
// Each resource of a request succeeds or fails on its own. A handler forwards only the resources that pass its checks,
// and merges the controller's results with its own rejections.

// defaultTimeout is the timeout, in milliseconds, of forwarded requests that have no timeout field.
const defaultTimeout = 30000

// alterConfigs handles AlterConfigs (key 33, versions 0 to 2), which replaces all configs of a
// resource. The request is forwarded to the controller, but the broker first rejects broker configs
// that it could not apply (validateBroker).
func (c call) alterConfigs() {
	req := c.msg.(*kmsg.AlterConfigsRequest)
	here := kmsg.NewPtrAlterConfigsResponse()
	requested := *req
	requested.Resources = nil
	add := func(r *kmsg.AlterConfigsRequestResource, code int16, why *string) {
		out := kmsg.NewAlterConfigsResponseResource()
		out.ResourceType = r.ResourceType
		out.ResourceName = r.ResourceName
		out.ErrorCode = code
		out.ErrorMessage = why
		here.Resources = append(here.Resources, out)
	}
	key := func(r *kmsg.AlterConfigsRequestResource) configResource {
		return configResource{r.ResourceType, r.ResourceName}
	}

	// Split the resources: rejections go into here, and the rest into requested.
	for r, count := range controller.Distinct(req.Resources, key) {
		err := c.authorizeAlter(key(r), count)
		if err == nil {
			err = c.checkChange(key(r), replacingChange(r))
		}
		if err == nil {
			err = c.validateReplace(r)
		}
		if err != nil {
			add(r, code(err), errorMessage(err))
		} else {
			requested.Resources = append(requested.Resources, *r)
		}
	}
	if len(requested.Resources) == 0 {
		c.reply(here)
		return
	}
	c.msg = &requested
	resp, err := c.forwardWithTimeout(defaultTimeout)
	if err != nil {
		for i := range requested.Resources {
			add(&requested.Resources[i], code(err), errorMessage(err))
		}
	} else {
		here.Resources = append(here.Resources, resp.(*kmsg.AlterConfigsResponse).Resources...)
	}
	c.reply(here)
}

// configResource identifies a resource whose configs are being altered.
type configResource struct {
	kind kmsg.ConfigResourceType
	name string
}

// authorizeAlter returns an error if the client may not alter the resource's configs. A broker authorizes only loggers,
// which it alters itself, and leaves the rest to the controller. count is how often the request lists the resource. As
// in Kafka, a duplicate is an invalid request whatever the client's rights are.
func (c call) authorizeAlter(r configResource, count int) error {
	if count > 1 {
		return reject(kerr.InvalidRequest, "Each resource must appear at most once.")
	}
	if !c.onController() && r.kind != kmsg.ConfigResourceTypeBrokerLogger {
		return nil
	}
	return c.authorizeConfig(acl.AlterConfigs, r.kind, r.name)
}

// authorizeConfig returns an error if the client may not perform op on the resource's configs.
func (c call) authorizeConfig(op acl.Operation, kind kmsg.ConfigResourceType, name string) error {
	of := acl.Cluster
	switch kind {
	case kmsg.ConfigResourceTypeTopic:
		of = acl.Topic
	case kmsg.ConfigResourceTypeGroupConfig:
		of = acl.Group
	case kmsg.ConfigResourceTypeBroker, kmsg.ConfigResourceTypeBrokerLogger, kmsg.ConfigResourceTypeClientMetrics:
		name = acl.ClusterName
	default:
		return nil // the unknown resource type is rejected later
	}
	if !c.may(op, of, name) {
		return denied(of)
	}
	return nil
}

// validateReplace performs a broker's checks of one AlterConfigs resource.
func (c call) validateReplace(r *kmsg.AlterConfigsRequestResource) error {
	switch {
	case r.ResourceType == kmsg.ConfigResourceTypeBrokerLogger:
		return reject(kerr.InvalidRequest,
			"AlterConfigs does not support the BROKER_LOGGER resource; use IncrementalAlterConfigs")
	case c.s.cfg.OnController:
		return nil
	}
	next, err := controller.Replaced(r.Configs)
	if err != nil || r.ResourceType != kmsg.ConfigResourceTypeBroker {
		return cmp.Or(err, checkResourceType(r.ResourceType))
	}
	// An empty name selects the defaults of all brokers. Any other name must be this broker's ID.
	if err := c.checkNodeID(r.ResourceName); r.ResourceName != "" && err != nil {
		return err
	}
	return c.validateBroker(r.ResourceName, next, slices.Sorted(maps.Keys(next)))
}

// incrementalAlterConfigs handles IncrementalAlterConfigs (key 44, versions 0 and 1, KIP-339). Log
// levels are changed on this node (KIP-412). Other resources are forwarded to the controller, after
// the broker has rejected the broker configs that it could not apply.
func (c call) incrementalAlterConfigs() {
	req := c.msg.(*kmsg.IncrementalAlterConfigsRequest)
	here := kmsg.NewPtrIncrementalAlterConfigsResponse()
	requested := *req
	requested.Resources = nil
	add := func(r *kmsg.IncrementalAlterConfigsRequestResource, code int16, why *string) {
		out := kmsg.NewIncrementalAlterConfigsResponseResource()
		out.ResourceType = r.ResourceType
		out.ResourceName = r.ResourceName
		out.ErrorCode = code
		out.ErrorMessage = why
		here.Resources = append(here.Resources, out)
	}
	key := func(r *kmsg.IncrementalAlterConfigsRequestResource) configResource {
		return configResource{r.ResourceType, r.ResourceName}
	}

	// Split the resources: log levels and rejections get their results in here, and the rest go into requested.
	for r, count := range controller.Distinct(req.Resources, key) {
		may := c.authorizeAlter(key(r), count)
		if may == nil {
			may = c.checkIncrementalChange(r)
		}
		if r.ResourceType == kmsg.ConfigResourceTypeBrokerLogger {
			err := may
			if err == nil {
				err = c.alterLoggers(r, req.ValidateOnly)
			}
			add(r, code(err), errorMessage(err))
		} else if err := cmp.Or(may, c.validateAlter(r)); err != nil {
			add(r, code(err), errorMessage(err))
		} else {
			requested.Resources = append(requested.Resources, *r)
		}
	}
	if len(requested.Resources) == 0 {
		c.reply(here)
		return
	}
	c.msg = &requested
	resp, err := c.forwardWithTimeout(defaultTimeout)
	if err != nil {
		for i := range requested.Resources {
			add(&requested.Resources[i], code(err), errorMessage(err))
		}
	} else {
		here.Resources = append(here.Resources, resp.(*kmsg.IncrementalAlterConfigsResponse).Resources...)
	}
	c.reply(here)
}

// validateAlter performs a broker's checks of one IncrementalAlterConfigs resource. For broker configs, it computes the
// configs that would result, and validates them.
func (c call) validateAlter(r *kmsg.IncrementalAlterConfigsRequestResource) error {
	if c.s.cfg.OnController {
		return nil
	}
	if err := controller.CheckOps(r.Configs); err != nil || r.ResourceType != kmsg.ConfigResourceTypeBroker {
		return cmp.Or(err, checkResourceType(r.ResourceType))
	}
	if err := c.checkNodeID(r.ResourceName); r.ResourceName != "" && err != nil {
		return err
	}
	res := image.ConfigResource{Type: image.BrokerConfig, Name: r.ResourceName}
	next, set, err := c.s.cfg.Configs.Alter(res, c.image().Config(res), r.Configs)
	if err != nil {
		return err
	}
	return c.validateBroker(r.ResourceName, next, set)
}

// checkResourceType rejects resource types that have no configs. The controller rejects them too,
// with a different message.
func checkResourceType(t kmsg.ConfigResourceType) error {
	switch t {
	case kmsg.ConfigResourceTypeTopic, kmsg.ConfigResourceTypeBroker, kmsg.ConfigResourceTypeBrokerLogger,
		kmsg.ConfigResourceTypeClientMetrics, kmsg.ConfigResourceTypeGroupConfig:
		return nil
	}
	return reject(kerr.InvalidRequest, "Unknown resource type %d", t)
}

// validateBroker returns an error if this broker could not apply a change of broker configs. Only the broker can check
// this, because the outcome depends on its own configuration file. name is the broker's ID, or "" for the cluster-wide
// defaults. next holds the resource's configs after the change, and set lists the keys that the request sets.
func (c call) validateBroker(name string, next map[string]string, set []string) error {
	rejected := func(why error) (keys []string) {
		for _, key := range set {
			if errors.Is(config.ValidateBroker(key, next[key], name == ""), why) {
				keys = append(keys, key)
			}
		}
		return keys
	}
	if keys := rejected(config.ErrReadOnly); keys != nil {
		return reject(kerr.InvalidRequest, "Cannot update these configs dynamically: [%s]", strings.Join(keys, ", "))
	}
	if keys := rejected(config.ErrPerListener); keys != nil {
		return reject(kerr.InvalidRequest,
			"These security configs can be dynamically updated only per-listener using the listener prefix: [%s]",
			strings.Join(keys, ", "))
	}
	if keys := rejected(config.ErrPerBroker); keys != nil {
		return reject(kerr.InvalidRequest,
			"Cannot update these configs at default cluster level, broker id must be specified: [%s]",
			strings.Join(keys, ", "))
	}
	// The controller authorizes the request, but only after this broker's validation. Validation
	// steps that read files or the environment, or derive keys, must not run for an unauthorized
	// client.
	if slices.ContainsFunc(set, func(key string) bool { return readsOutside(key, next[key]) }) &&
		!c.mayCluster(acl.AlterConfigs) {
		return denied(acl.Cluster)
	}
	// During a migration the active controller is Apache Kafka's, which would store any text as a topic policy.
	if name == "" && slices.ContainsFunc(set, topicpolicy.IsKey) {
		if !c.mayCluster(acl.AlterConfigs) {
			return denied(acl.Cluster)
		}
		if err := topicpolicy.CheckChange(c.image(), nil, next); err != nil {
			return reject(kerr.InvalidConfig, "%v", err)
		}
	}
	current := c.s.cfg.Current()
	then, err := current.CheckDynamic(name != "", next, set)
	if err == nil {
		err = c.s.cfg.CheckKeys(then, set)
	}
	if err == nil && name == "" {
		err = c.checkNewSchedule(current, then)
	}
	// Checking a new object store writes to it, so this step needs authorization too.
	if err == nil && then.Store() != current.Store() {
		if !c.mayCluster(acl.AlterConfigs) {
			return denied(acl.Cluster)
		}
		c.usage.exclude(func() { err = c.s.cfg.CheckStore(c.s.ctx, then.Store()) })
	}
	if err == nil {
		return nil
	}
	// An error may quote a value, and a value from a config provider may be a secret. Such an error goes only to the
	// log.
	refers := slices.ContainsFunc(set, func(key string) bool { return config.HasReference(next[key]) })
	if !errors.Is(err, config.ErrReference) && (refers || current.MayQuoteResolved()) {
		c.s.cfg.Log.Warn("rejected a dynamic config", "keys", set, "error", err)
		return reject(kerr.InvalidRequest,
			"invalid config value; the cause is in the log of broker %d, because it may quote a value from a config provider",
			c.s.cfg.NodeID)
	}
	return reject(kerr.InvalidRequest, "%s", config.Reply(err))
}

// checkNewSchedule returns an error if a change of the cluster-wide configs starts a schedule of incomplete backups.
func (c call) checkNewSchedule(current, then *config.Config) (err error) {
	starts := current.Long(config.OttlaBackupIntervalMs) == 0 && then.Long(config.OttlaBackupIntervalMs) > 0
	// The check reads a log, so it does not run for a client that the controller will reject.
	if starts && c.s.cfg.CheckBackups != nil && c.mayCluster(acl.AlterConfigs) {
		c.usage.exclude(func() { err = c.s.cfg.CheckBackups(c.s.ctx, then) })
	}
	return err
}

// readsOutside reports whether checking a broker config reads a config provider or a keystore.
func readsOutside(key, value string) bool {
	return config.HasReference(value) || key == string(config.ConfigProviders) ||
		strings.HasPrefix(key, "listener.name.") && strings.Contains(key, ".ssl.")
}

// checkNodeID returns an error unless a resource name is this node's ID.
func (c call) checkNodeID(name string) error {
	id, err := strconv.ParseInt(name, 10, 32)
	switch {
	case err != nil:
		return reject(kerr.InvalidRequest, "Node id must be an integer, but it is: %s", name)
	case id != int64(c.s.cfg.NodeID):
		return reject(kerr.InvalidRequest, "Unexpected broker id, expected %d, but received %d", c.s.cfg.NodeID, id)
	}
	return nil
}
