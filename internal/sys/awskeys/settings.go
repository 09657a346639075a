package awskeys

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/sys/httptransport"
)

// This file has the settings that say where requests go. A variable takes precedence over the selected profile.

// isOn reports whether a switch is true. variable is the value of its variable, and key its name in a profile.
func (m Machine) isOn(variable, key string) bool {
	return strings.EqualFold(cmp.Or(variable, m.selected()[key]), "true")
}

// ConfiguredRegion returns the region of the variables or the profile, or "".
func (m Machine) ConfiguredRegion() string {
	return cmp.Or(m.Getenv("AWS_REGION"), m.Getenv("AWS_DEFAULT_REGION"), m.selected()["region"])
}

// Host returns the host name of one of Amazon's services in a region.
func Host(service, region string) string {
	if strings.HasPrefix(region, "cn-") {
		return service + "." + region + ".amazonaws.com.cn"
	}
	if strings.HasPrefix(region, "eusc-") { // the European Sovereign Cloud
		return service + "." + region + ".amazonaws.eu"
	}
	return service + "." + region + ".amazonaws.com"
}

// Host is like the function Host, but returns the service's FIPS host if the settings ask for that.
func (m Machine) Host(service, region string) string {
	hasOnlyFIPS := service == "sts" && strings.HasPrefix(region, "us-gov-")
	if !hasOnlyFIPS && m.isOn(m.Getenv("AWS_USE_FIPS_ENDPOINT"), "use_fips_endpoint") {
		service += "-fips"
	}
	return Host(service, region)
}

// S3Endpoint returns the URL that the settings have for S3, or "".
func (m Machine) S3Endpoint() string { return m.endpoint("s3", m.Getenv("AWS_ENDPOINT_URL_S3")) }

// STSEndpoint returns the URL of the Security Token Service. It is never taken from a connector's properties,
// which could otherwise send the worker's token anywhere.
func (m Machine) STSEndpoint() string {
	return cmp.Or(m.endpoint("sts", m.Getenv("AWS_ENDPOINT_URL_STS")), "https://"+m.Host("sts", m.Region))
}

// endpoint returns the URL that the settings have for a service, or "". own is the value of the service's variable.
func (m Machine) endpoint(service, own string) string {
	if m.isOn(m.Getenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS"), "ignore_configured_endpoint_urls") {
		return ""
	}
	files := m.readShared()
	p := files.profile(m.profileName())
	ofService := files.config["services "+p["services"]][service+".endpoint_url"]
	return cmp.Or(own, m.Getenv("AWS_ENDPOINT_URL"), ofService, p["endpoint_url"])
}

// TLS returns the trust for S3 and the Security Token Service, or nil for the system's. The bundle adds to the system's
// certificate authorities, so a bundle that is meant for other programs breaks no connection.
func (m Machine) TLS() httptransport.TLS {
	path := cmp.Or(m.Getenv("AWS_CA_BUNDLE"), m.selected()["ca_bundle"])
	if path == "" {
		return nil
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	text, err := m.ReadFile(path)
	if err == nil && !roots.AppendCertsFromPEM(text) {
		err = errors.New(path + " has no certificate in PEM format")
	}
	return bundle{TLS: httptransport.FixedTLS(&tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}), unusable: err}
}

// A bundle reports an unusable file only when a handshake fails.
type bundle struct {
	httptransport.TLS
	unusable error
}

// Explain implements httptransport.TLS.
func (b bundle) Explain(err error) error {
	if b.unusable == nil {
		return err
	}
	return fmt.Errorf("%w (AWS_CA_BUNDLE or ca_bundle: %w)", err, b.unusable)
}
