package awskeys

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"ottla.dev/ottla/internal/sys/httptransport"
)

// This file gets the key of a container's or an instance's role from its metadata service.

const (
	// metadataDialTimeout is short, because outside AWS the service's address usually drops the packets.
	metadataDialTimeout = 2 * time.Second
	// tokenTimeout is longer, so that a missing service can be told from a missing response.
	tokenTimeout = metadataDialTimeout + time.Second/2
)

var errInstanceRole = errors.New("cannot get the credentials of the instance role")

// InstanceRole is the Source of the role of the container or the EC2 instance. It contacts a metadata service.
func (m Machine) InstanceRole(cc *credentials.CredContext) (credentials.Value, error) {
	if m.containerURL() != "" {
		return parseRole(m.containerDocument(cc.Context))
	}
	return parseRole(m.instanceDocument(cc.Context))
}

// parseRole takes the result of a request for a role's document.
func parseRole(document string, err error) (v credentials.Value, _ error) {
	if err != nil {
		return v, fmt.Errorf("%w: %w", errInstanceRole, err)
	}
	var role struct {
		AccessKeyID, SecretAccessKey, Token string
		Expiration                          time.Time
	}
	if json.Unmarshal([]byte(document), &role) != nil || role.AccessKeyID == "" {
		return v, fmt.Errorf("%w: the response has no access key", errInstanceRole)
	}
	return credentials.Value{
		AccessKeyID:     role.AccessKeyID,
		SecretAccessKey: role.SecretAccessKey,
		SessionToken:    role.Token,
		Expiration:      role.Expiration,
	}, nil
}

// containerURL returns the address of the container's role, or "".
func (m Machine) containerURL() string {
	if path := m.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"); path != "" {
		return "http://169.254.170.2" + path
	}
	return m.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")
}

func (m Machine) containerDocument(ctx context.Context) (string, error) {
	token := m.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN")
	if name := m.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"); name != "" {
		text, err := m.ReadFile(name)
		if err != nil {
			return "", err
		}
		token = strings.TrimSpace(string(text))
	}
	return metadata(ctx, http.MethodGet, m.containerURL(), "Authorization", token)
}

func (m Machine) hasInstanceService() bool {
	return !strings.EqualFold(m.Getenv("AWS_EC2_METADATA_DISABLED"), "true")
}

func (m Machine) instanceURL() string {
	p := m.selected()
	usual := "http://169.254.169.254"
	mode := cmp.Or(m.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE"), p["ec2_metadata_service_endpoint_mode"])
	if strings.EqualFold(mode, "IPv6") {
		usual = "http://[fd00:ec2::254]"
	}
	address := cmp.Or(m.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), p["ec2_metadata_service_endpoint"], usual)
	return strings.TrimSuffix(address, "/")
}

// instanceDocument requests a session token first. On an instance with a hop limit of 1, the response with the token
// does not reach a container, although other responses do. Amazon's libraries then continue without a token.
func (m Machine) instanceDocument(ctx context.Context) (string, error) {
	address := m.instanceURL()
	short, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	token, noToken := metadata(short, http.MethodPut, address+"/latest/api/token",
		"X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
	if dial, ok := errors.AsType[*net.OpError](noToken); ok && dial.Op == "dial" {
		return "", noToken
	}
	if noToken != nil && short.Err() != nil {
		noToken = errors.New("the metadata service sent no session token; for a container, raise the instance's hop " +
			"limit with: aws ec2 modify-instance-metadata-options --instance-id ID --http-put-response-hop-limit 2")
	}
	if noToken != nil && m.isOn(m.Getenv("AWS_EC2_METADATA_V1_DISABLED"), "ec2_metadata_v1_disabled") {
		return "", noToken
	}
	address += "/latest/meta-data/iam/security-credentials/"
	role, err := metadata(ctx, http.MethodGet, address, "X-Aws-Ec2-Metadata-Token", token)
	if err != nil && noToken != nil {
		return "", fmt.Errorf("%w, after: %w", err, noToken)
	}
	if err != nil {
		return "", err
	}
	return metadata(ctx, http.MethodGet, address+role, "X-Aws-Ec2-Metadata-Token", token)
}

// metadata sends a request to a metadata service, without a proxy and without following redirects.
func metadata(ctx context.Context, method, address, header, value string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, address, nil)
	if err != nil {
		return "", err
	}
	if value != "" {
		req.Header.Set(header, value)
	}
	options := httptransport.Options{Proxy: httptransport.Direct, DialTimeout: metadataDialTimeout}
	resp, err := httptransport.New(options).RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s %s: %s", method, req.URL.Host, resp.Status)
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	return strings.TrimSpace(string(text)), err
}
