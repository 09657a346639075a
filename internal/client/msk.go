package client

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/aws"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/awskeys"
	"ottla.dev/ottla/internal/sys/vfs"
)

// The names of Amazon's library aws-msk-iam-auth. Classes are compared without their packages, which shading changes.
const (
	mskIAM          = "AWS_MSK_IAM"
	iamHandler      = ".IAMClientCallbackHandler"
	iamTokenHandler = ".IAMOAuthBearerLoginCallbackHandler" //nolint:gosec // the name of a class
	iamSessionName  = "aws-msk-iam-auth"

	loginHandlerProperty  = "sasl.login.callback.handler.class"
	clientHandlerProperty = "sasl.client.callback.handler.class"

	// globalRegion is where the global endpoint of the Security Token Service is.
	globalRegion = "us-east-1"
)

// A Guard is the file system for properties that may come from someone else than the operator of the process.
type Guard interface {
	vfs.FS
	// IsConfined reports whether a login may use only the AWS credentials that the guard reveals. Otherwise the author
	// of the properties could have the process log in to any server with its own role.
	IsConfined() bool
	LookupEnv(name string) (string, bool)
}

// mskSignatures returns the mechanism AWS_MSK_IAM.
func mskSignatures(props map[string]string, fs vfs.FS) (sasl.Mechanism, error) {
	if class := strings.TrimSpace(props[clientHandlerProperty]); class != "" && !strings.HasSuffix(class, iamHandler) {
		return nil, fmt.Errorf("unsupported %s: expected software.amazon.msk.auth.iam%s",
			clientHandlerProperty, iamHandler)
	}
	return newSigner(props, fs)
}

func hasMSKTokens(props map[string]string) bool {
	return strings.HasSuffix(strings.TrimSpace(props[loginHandlerProperty]), iamTokenHandler)
}

// mskTokens returns the mechanism OAUTHBEARER with the tokens of Amazon MSK.
func mskTokens(props map[string]string, fs vfs.FS) (sasl.Mechanism, error) {
	s, err := newSigner(props, fs)
	return tokenSigner{s}, err
}

// A signer is franz-go's AWS_MSK_IAM, with errors that name the remedy.
type signer struct {
	keys func(context.Context) (id, secret, sessionToken string, err error)
}

func newSigner(props map[string]string, fs vfs.FS) (signer, error) {
	var options map[string]string
	if text := props["sasl.jaas.config"]; text != "" {
		m, err := config.ParseJAAS(text)
		if err != nil {
			return signer{}, fmt.Errorf("sasl.jaas.config: %w", err)
		}
		options = m.Options
	} else if javaSettings(fs).Properties[config.JAASFileProperty] != "" {
		return signer{}, errors.New("a JAAS file is not supported for Amazon MSK: set sasl.jaas.config")
	}
	source, err := iamSource(options, fs)
	if err != nil {
		return signer{}, fmt.Errorf("sasl.jaas.config: %w", err)
	}
	machine, _ := awsMachine(options, fs)
	return signer{machine.Keys(source)}, nil
}

func (signer) Name() string { return mskIAM }

func (s signer) Authenticate(ctx context.Context, host string) (sasl.Session, []byte, error) {
	id, secret, token, err := s.keys(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("cannot log in to Amazon MSK: %v", err) //nolint:errorlint // must not pass for a network error of the cluster
	}
	auth := aws.Auth{AccessKey: id, SecretKey: secret, SessionToken: token, UserAgent: "ottla"}
	session, first, err := auth.AsManagedStreamingIAMMechanism().Authenticate(ctx, host)
	if err != nil {
		return nil, nil, fmt.Errorf("cannot log in to Amazon MSK: %w; set AWS_REGION", err)
	}
	return session, first, nil
}

// fields returns the parameters of a signed request to a host, by their names in lower case.
func (s signer) fields(ctx context.Context, host string) (fields map[string]string, _ error) {
	_, payload, err := s.Authenticate(ctx, host)
	if err == nil {
		err = json.Unmarshal(payload, &fields)
	}
	return fields, err
}

// A tokenSigner sends the request that a signer signs as a URL, for the region's endpoint instead of the broker.
type tokenSigner struct{ signer signer }

func (tokenSigner) Name() string { return config.OAuthBearer }

func (t tokenSigner) Authenticate(ctx context.Context, host string) (sasl.Session, []byte, error) {
	// Only a signature shows which region franz-go has found for the broker. Its scope ends as follows.
	fields, err := t.signer.fields(ctx, host)
	if err != nil {
		return nil, nil, err
	}
	scope := strings.TrimSuffix(fields["x-amz-credential"], "/kafka-cluster/aws4_request")
	endpoint := "kafka." + scope[strings.LastIndex(scope, "/")+1:] + ".amazonaws.com"
	if fields, err = t.signer.fields(ctx, net.JoinHostPort(endpoint, "443")); err != nil {
		return nil, nil, err
	}
	query := url.Values{}
	for _, name := range []string{
		"Action", "User-Agent", "X-Amz-Algorithm", "X-Amz-Credential", "X-Amz-Date", "X-Amz-Expires",
		"X-Amz-Security-Token", "X-Amz-Signature", "X-Amz-SignedHeaders",
	} {
		if value, found := fields[strings.ToLower(name)]; found {
			query.Set(name, value)
		}
	}
	token := base64.RawURLEncoding.EncodeToString([]byte("https://" + endpoint + "/?" + query.Encode()))
	return tokenMechanism{oauth.Auth{Token: token}.AsMechanism()}.Authenticate(ctx, host)
}

// iamSource returns the credentials that the options of the login module select.
func iamSource(options map[string]string, fs vfs.FS) (awskeys.Source, error) {
	if err := checkIAMOptions(options); err != nil {
		return nil, err
	}
	machine, isConfined := awsMachine(options, fs)
	// As in Amazon's Java library, a profile takes precedence over awsRoleArn. If the profile or the role fails, no other
	// credentials are tried.
	if options["awsProfileName"] != "" {
		return machine.NamedProfile, nil
	}
	source := awskeys.Source(machine.UsualChain)
	if isConfined {
		source = machine.ConnectorChain("awsRoleArn with awsRoleAccessKeyId and awsRoleSecretAccessKey")
	}
	if options["awsRoleArn"] == "" {
		return source, nil
	}
	if id := options["awsRoleAccessKeyId"]; id != "" {
		source = awskeys.Static(id, options["awsRoleSecretAccessKey"], options["awsRoleSessionToken"])
	}
	return machine.AsRole(source, awskeys.Role{
		ARN:         options["awsRoleArn"],
		SessionName: cmp.Or(options["awsRoleSessionName"], iamSessionName),
		ExternalID:  options["awsRoleExternalId"],
	}), nil
}

// checkIAMOptions rejects what would otherwise log in with another identity than the intended one.
func checkIAMOptions(options map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(options)) {
		switch name {
		case "awsProfileName", "awsRoleArn", "awsRoleSessionName", "awsRoleExternalId", "awsStsRegion",
			"awsRoleAccessKeyId", "awsRoleSecretAccessKey", "awsRoleSessionToken", "awsAddDefaultProviders":
		case "awsDebugCreds", "awsMaxRetries", "awsMaxBackOffTimeMs": // the Kafka client repeats a failed login
		default:
			isOff := name == "awsShouldUseFips" && options[name] != "true"
			if strings.HasPrefix(name, "aws") && !isOff {
				return fmt.Errorf("the option %s is not supported", name)
			}
		}
	}
	defaults, isSet := options["awsAddDefaultProviders"]
	hasKey := options["awsRoleAccessKeyId"] != ""
	region := options["awsStsRegion"]
	// The region becomes part of the host to which the machine's token is sent.
	isRegion := regexp.MustCompile(`^(aws-global|[a-z]+(-[a-z]+)+-\d+)$`).MatchString
	switch {
	case hasKey != (options["awsRoleSecretAccessKey"] != ""), hasKey && options["awsRoleArn"] == "":
		return errors.New("awsRoleAccessKeyId and awsRoleSecretAccessKey require each other, and awsRoleArn")
	case isSet && defaults != "true" && options["awsProfileName"]+options["awsRoleArn"] == "":
		return errors.New("without the default providers, awsProfileName or awsRoleArn is required")
	case region != "" && !isRegion(region):
		return errors.New("invalid awsStsRegion: expected a region such as eu-west-1")
	}
	return nil
}

func awsMachine(options map[string]string, fs vfs.FS) (_ awskeys.Machine, isConfined bool) {
	lookup := os.LookupEnv
	guard, isGuarded := fs.(Guard)
	isConfined = isGuarded && guard.IsConfined()
	if isConfined {
		lookup = guard.LookupEnv
	} else if isGuarded {
		fs = vfs.OS() // no property names the files of the operator's credentials, so the guard would hide them
	}
	getenv := func(name string) string {
		if profile := options["awsProfileName"]; name == "AWS_PROFILE" && profile != "" {
			return profile
		}
		value, _ := lookup(name)
		return value
	}
	machine := awskeys.Machine{
		Getenv:   getenv,
		ReadFile: func(name string) ([]byte, error) { return vfs.ReadFile(fs, name, config.MaxFile) },

		IsOperators: !isConfined,
	}
	region := cmp.Or(options["awsStsRegion"], machine.ConfiguredRegion(), globalRegion)
	machine.Region = strings.Replace(region, "aws-global", globalRegion, 1)
	return machine, isConfined
}
