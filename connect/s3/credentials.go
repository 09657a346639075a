package s3

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/sys/awskeys"
)

const assumeRoleClass = "AwsAssumeRoleCredentialsProvider"

// provider finds a connector's credentials, in the variables and files that the worker allows.
type provider struct {
	cfg     connect.Config
	machine awskeys.Machine
}

func newProvider(env connect.Env) *provider {
	return &provider{cfg: env.Config, machine: awskeys.Machine{
		Getenv: func(name string) string {
			value, _ := env.Host.LookupEnv(name)
			return value
		},
		ReadFile: func(name string) ([]byte, error) { return connect.ReadFile(env.Host, name) },
		Region:   cmp.Or(env.Config.String("s3.credentials.provider.sts.region"), env.Config.String("s3.region")),
	}}
}

func (p *provider) retrieve(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := p.find(cc)
	if err == nil && simpleName(p.cfg.String("s3.credentials.provider.class")) == assumeRoleClass {
		return p.assumeRole(cc, v)
	}
	return v, err
}

func (p *provider) find(cc *credentials.CredContext) (credentials.Value, error) {
	if id := p.cfg.String("aws.access.key.id"); id != "" {
		return credentials.Value{AccessKeyID: id, SecretAccessKey: p.cfg.String("aws.secret.access.key")}, nil
	}
	sources := []awskeys.Source{p.machine.Variables, p.machine.WebIdentity, p.machine.Profile, p.instanceRole}
	switch simpleName(p.cfg.String("s3.credentials.provider.class")) {
	case "EnvironmentVariableCredentialsProvider":
		sources = []awskeys.Source{p.machine.Variables}
	case "WebIdentityTokenCredentialsProvider", "WebIdentityTokenFileCredentialsProvider":
		sources = []awskeys.Source{p.machine.WebIdentity}
	case "ProfileCredentialsProvider":
		sources = []awskeys.Source{p.machine.Profile}
	case "InstanceProfileCredentialsProvider", "ContainerCredentialsProvider", "EC2ContainerCredentialsProviderWrapper":
		sources = []awskeys.Source{p.instanceRole}
	}
	v, err := awskeys.First(cc, sources...)
	if errors.Is(err, awskeys.ErrNoSecretKey) {
		return v, fmt.Errorf("%w, or not listed in the worker's ottla.connect.allowed.env", err)
	}
	if err != nil || v.AccessKeyID != "" {
		return v, err
	}
	return v, errors.New(
		"no AWS credentials: set aws.access.key.id and aws.secret.access.key, or list the worker's AWS_* variables in its " +
			"ottla.connect.allowed.env; an instance or container role is used only if the worker has the variable " +
			awskeys.InstanceRoleVariable + "=true and lists it there too")
}

func (p *provider) instanceRole(cc *credentials.CredContext) (credentials.Value, error) {
	if p.machine.Getenv(awskeys.InstanceRoleVariable) != "true" {
		return credentials.Value{}, nil
	}
	return p.machine.InstanceRole(cc)
}

func (p *provider) assumeRole(cc *credentials.CredContext, base credentials.Value) (credentials.Value, error) {
	const prefix = "s3.credentials.provider.sts.role."
	return p.machine.AssumeRole(cc, base, awskeys.Role{
		ARN:         p.cfg.String(prefix + "arn"),
		SessionName: p.cfg.String(prefix + "session.name"),
		ExternalID:  p.cfg.String(prefix + "external.id"),
	})
}
