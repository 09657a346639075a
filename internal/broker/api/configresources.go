package api

import (
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
)

// DescribeConfigs needs the name of a resource. ListConfigResources lets a tool find these names, for example the
// client metrics subscriptions, which no other request lists. The response comes from this broker's metadata image.

// listConfigResources handles ListConfigResources (key 74, versions 0 and 1), which lists the
// resources that have configs. v0 (KIP-714) lists client metrics subscriptions; v1 (KIP-1142) lists
// the requested types, or all types. Topics, brokers and broker loggers are always listed, groups
// and subscriptions only if they have a config set.
func (c call) listConfigResources() {
	req := c.msg.(*kmsg.ListConfigResourcesRequest)
	resp := kmsg.NewPtrListConfigResourcesResponse()
	all := []int8{
		image.TopicConfig, image.BrokerConfig, int8(kmsg.ConfigResourceTypeBrokerLogger), image.ClientMetricsConfig,
		image.GroupConfig,
	}
	types := req.ResourceTypes
	switch {
	case req.Version == 0:
		types = []int8{image.ClientMetricsConfig}
	case len(types) == 0:
		types = all
	}
	if slices.ContainsFunc(types, func(t int8) bool { return !slices.Contains(all, t) }) {
		resp.ErrorCode = kerr.UnsupportedVersion.Code
		c.reply(resp)
		return
	}
	if !c.mayCluster(acl.DescribeConfigs) {
		resp.ErrorCode = denied(acl.Cluster).Code
		c.reply(resp)
		return
	}
	img := c.image()
	// Iterating over all instead of types gives a fixed order, and lists a type once even if it is requested twice.
	for _, t := range all {
		if !slices.Contains(types, t) {
			continue
		}
		for _, name := range resourceNames(img, t) {
			resp.ConfigResources = append(resp.ConfigResources,
				kmsg.ListConfigResourcesResponseConfigResource{Name: name, Type: t})
		}
	}
	c.reply(resp)
}

func resourceNames(img *image.Image, t int8) (names []string) {
	switch t {
	case image.TopicConfig:
		for topic := range img.Topics() {
			names = append(names, topic.Name)
		}
	case image.BrokerConfig, int8(kmsg.ConfigResourceTypeBrokerLogger):
		for b := range img.Brokers() {
			names = append(names, strconv.Itoa(int(b.ID)))
		}
	default:
		// Groups and subscriptions appear in the metadata only through their configs.
		for res := range img.Configs() {
			if res.Type == t {
				names = append(names, res.Name)
			}
		}
	}
	return names
}
