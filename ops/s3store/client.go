package s3store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/mqcluster/mqcluster/config"
	mtls "github.com/mqcluster/mqcluster/tls"
)

const (
	dialTimeout = 10 * time.Second
	// stallTimeout ends a request that moves no data. A slow transfer may take any time.
	stallTimeout = time.Minute
	maxAttempts  = 4
)

// connect creates the client, unless there is one. It sends nothing to the object store.
func (s *store) connect() error {
	if s.client != nil {
		return nil
	}
	endpoint, err := config.ParseS3Endpoint(endpointOf(s.cfg))
	if err != nil {
		return err
	}
	keys, err := loadCredentials(s.cfg)
	if err != nil {
		return err
	}
	transport, err := newTransport(s.cfg.CAFile)
	if err != nil {
		return err
	}
	s.server = &serverObserver{next: transport}
	options := minio.Options{Creds: keys, Secure: endpoint.Scheme == "https", Region: s.cfg.Region, Transport: s.server, MaxRetries: maxAttempts}
	if s.cfg.VirtualHost || needsVirtualHost(endpoint.Hostname()) {
		options.BucketLookup = minio.BucketLookupDNS
	}
	if s.client, err = minio.NewCore(endpoint.Host, &options); err == nil {
		s.client.SetS3EnableDualstack(false) // Private endpoints of a VPC have the ordinary names.
	}
	return err
}

// needsVirtualHost reports whether a server is Tencent COS or Huawei OBS, which refuse a bucket in the path. The library
// recognises Amazon, Google and Alibaba Cloud itself.
func needsVirtualHost(host string) bool {
	host = strings.ToLower(host)
	return strings.HasSuffix(host, ".myqcloud.com") || strings.HasSuffix(host, ".myhuaweicloud.com")
}

// endpointOf returns the server's URL. That is Amazon's only if a region is set, so that nothing goes there by accident.
func endpointOf(cfg config.S3) string {
	if named := cmp.Or(cfg.Endpoint, os.Getenv("AWS_ENDPOINT_URL")); named != "" || cfg.Region == "" {
		return named
	}
	if strings.HasPrefix(cfg.Region, "cn-") {
		return "https://s3." + cfg.Region + ".amazonaws.com.cn"
	}
	return "https://s3." + cfg.Region + ".amazonaws.com"
}

// loadCredentials returns the keys from the one source that is configured. Only backup.s3.iam_role asks a metadata service.
func loadCredentials(cfg config.S3) (*credentials.Credentials, error) {
	if cfg.IAMRole {
		direct := &http.Client{Timeout: dialTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
		keys := credentials.New(&credentials.IAM{Client: direct, Endpoint: os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), Region: cfg.Region})
		if _, err := keys.GetWithContext(nil); err != nil {
			return nil, fmt.Errorf("backup.s3.iam_role is set, but there are no credentials for a role: %w", err)
		}
		return keys, nil
	}
	keys := credentials.NewEnvAWS()
	problem := "there is no access key: set backup.s3.credentials_file, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
	if cfg.CredentialsFile != "" {
		if _, err := os.ReadFile(cfg.CredentialsFile); err != nil {
			return nil, fmt.Errorf("backup.s3.credentials_file: %w", err)
		}
		keys = credentials.NewFileAWSCredentials(cfg.CredentialsFile, "default")
		problem = "backup.s3.credentials_file needs a section [default] with aws_access_key_id and aws_secret_access_key"
	}
	v, err := keys.GetWithContext(nil)
	if err != nil || v.AccessKeyID == "" || v.SecretAccessKey == "" {
		return nil, errors.New(problem) // err can quote the secret key
	}
	return credentials.NewStaticV4(v.AccessKeyID, v.SecretAccessKey, v.SessionToken), nil
}

func newTransport(caFile string) (*http.Transport, error) {
	transport, err := minio.DefaultTransport(true)
	if err != nil {
		return nil, err
	}
	if caFile != "" {
		if transport.TLSClientConfig.RootCAs, err = mtls.ReadPool(caFile); err != nil {
			return nil, fmt.Errorf("backup.s3.ca_file: %w", err)
		}
	}
	transport.IdleConnTimeout = stallTimeout / 2
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return stallGuard{conn}, nil
	}
	return transport, nil
}

// stallGuard is a connection that fails after stallTimeout without progress in either direction.
type stallGuard struct{ net.Conn }

func (c stallGuard) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(stallTimeout)) // If this fails, so does the read.
	return c.Conn.Read(p)
}

func (c stallGuard) Write(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(stallTimeout))
	return c.Conn.Write(p)
}
