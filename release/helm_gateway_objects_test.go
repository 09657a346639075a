//go:build linux

package main

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
)

// gatewayValues returns the manual's values for TLS and passwords, and for one address for all brokers.
func gatewayValues(t *testing.T) string {
	t.Helper()
	const page = "docs/users/kubernetes.md"
	return codeBlocks(t, page, "TLS and passwords", "yaml")[0] +
		codeBlocks(t, page, "One address for all brokers", "yaml")[0]
}

// The chart must choose the version of TLSRoute that the server has.
func TestChartGatewayOnAPIServer(t *testing.T) {
	slowReleaseTest(t)
	for _, api := range []struct{ release, channel, routeVersion string }{
		{"v1.6.3", "standard", "v1"},
		{"v1.4.1", "experimental", "v1alpha2"},
	} {
		t.Run(api.release, func(t *testing.T) {
			s := startAPIServer(t)
			s.installCRDs(t)
			module := "sigs.k8s.io/gateway-api@" + api.release
			prefix := "config/crd/" + api.channel + "/gateway.networking.k8s.io_"
			s.installCRD(t, module, prefix+"gateways.yaml", "v1")
			s.installCRD(t, module, prefix+"tlsroutes.yaml", api.routeVersion)
			t.Run("objects are valid", func(t *testing.T) { s.testGatewayObjects(t, api.routeVersion) })
			t.Run("upgrade from load balancers", s.testUpgradeToGateway)
		})
	}
}

func (s *apiServer) testGatewayObjects(t *testing.T, routeVersion string) {
	const (
		annotated = "external: {gateway: {annotations: {example.com/scheme: internal}}}"
		existing  = "external: {port: 443, gateway: {className: '', name: shared, namespace: infra, sectionName: tls}}"
	)
	for _, tc := range []struct {
		release, values  string
		gateways, routes int
		parent           string
	}{
		{"prod", "", 1, 4, `{"name":"prod-ottla"}`},
		{"prod", annotated, 1, 4, `{"name":"prod-ottla"}`},
		{"prod", existing, 0, 4, `{"name":"shared","namespace":"infra","sectionName":"tls"}`},
		{strings.Repeat("n", 53), "replicas: 11", 1, 12, `{"name":"nnn`},
	} {
		count := map[string]int{}
		for _, o := range s.plan(t, "install "+tc.release, gatewayValues(t), tc.values).objects {
			count[o.Kind]++
			if err := s.validate(o.APIVersion, o.Kind, o.text); err != nil {
				t.Error(err)
			}
			misspelt := bytes.Replace(o.text, []byte(`"spec":{`), []byte(`"spec":{"misspelt":1,`), 1)
			if o.Spec != nil && s.validate(o.APIVersion, o.Kind, misspelt) == nil {
				t.Errorf("the server accepts an unknown field in a %s", o.Kind)
			}
			switch {
			case o.Kind == "TLSRoute":
				contains(t, "the route", string(o.text), `k8s.io/`+routeVersion+`"`, `"parentRefs":[`+tc.parent)
			case o.Kind == "Gateway" && tc.values == annotated:
				contains(t, "the Gateway", string(o.Spec), `"infrastructure":{"annotations":{"example.com/scheme"`)
			}
		}
		if count["Gateway"] != tc.gateways || count["TLSRoute"] != tc.routes {
			t.Errorf("%s: got %v, want %d Gateways and %d TLSRoutes", tc.values, count, tc.gateways, tc.routes)
		}
	}
}

// With --reuse-values, Helm ignores the new chart's defaults, so external has neither gateway nor bootstrapHost.
func (s *apiServer) testUpgradeToGateway(t *testing.T) {
	const upgrade = "upgrade prod " + chartDir + " --reuse-values"
	s.mustHelm(t, "install prod "+releasedChart(t, "1.0.0"),
		codeBlocks(t, "docs/users/kubernetes.md", "TLS and passwords", "yaml")[0],
		"external: {enabled: true, host: 'kafka-{id}.example.com'}")
	contains(t, "the notes", s.mustHelm(t, upgrade), "kafka-2.example.com:9094 must lead to")
	_, err := s.helm(t, upgrade, "external: {type: TLSRoute}")
	contains(t, "the error", fmt.Sprint(err), "set either external.gateway.className")

	contains(t, "the notes", s.mustHelm(t, upgrade, gatewayValues(t)),
		"connect to kafka.example.com:9094",
		"\n  kafka.example.com\n  kafka-0.example.com\n  kafka-1.example.com\n  kafka-2.example.com\n",
		"kubectl -n streams get gateway prod-ottla\n")
	for _, o := range list[kubeObject](t, s, collection("v1", "Service")) {
		contains(t, "the Service "+o.Metadata.Name, string(o.Spec), `"type":"ClusterIP"`)
	}

	const shared = "external: {tlsSecret: public, gateway: {className: '', name: shared, namespace: infra}}"
	contains(t, "the notes", s.mustHelm(t, upgrade, shared),
		"kubectl -n infra get gateway shared\n",
		"Secret public should be valid for kafka.example.com, kafka-0.example.com,")
}
