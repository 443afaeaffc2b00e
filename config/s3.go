package config

import (
	"errors"
	"net/url"
	"os"
	"regexp"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/backup"
)

// S3 configures the object store for backups whose path begins with s3://.
type S3 struct {
	Endpoint        string `yaml:"endpoint" help:"URL of the S3-compatible server for backups at s3://BUCKET/PREFIX (default: AWS_ENDPOINT_URL, or Amazon S3 in backup.s3.region)"`
	Region          string `yaml:"region" help:"region of the bucket; empty: ask the server at backup.s3.endpoint"`
	CredentialsFile string `yaml:"credentials_file" kind:"path" help:"AWS credentials file whose section [default] has the access key (default: the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)"`
	IAMRole         bool   `yaml:"iam_role" help:"use the IAM role of the EC2 instance or the EKS pod instead of an access key"`
	CAFile          string `yaml:"ca_file" kind:"path" help:"PEM file of the CAs trusted for the S3 server (default: the system CAs)"`
	VirtualHost     bool   `yaml:"virtual_host" help:"put the bucket into the host name instead of the path; false: use the path, as MinIO and SeaweedFS expect, except for the clouds of Amazon, Google, Alibaba, Tencent and Huawei"`
}

var regionPattern = regexp.MustCompile(`^[\w-]*$`)

func (s *S3) validate(v *validator) {
	_, err := ParseS3Endpoint(s.Endpoint)
	v.check(s.Endpoint == "" || err == nil, "%v", err)
	v.check(regionPattern.MatchString(s.Region), "backup.s3.region is %q: use a name such as eu-central-1", s.Region)
	v.check(!s.IAMRole || s.CredentialsFile == "", "backup.s3 has both iam_role and credentials_file: keep only one")
}

// ParseS3Endpoint parses the URL of an S3 server. Its error omits the URL, which may hold a password.
func ParseS3Endpoint(text string) (*url.URL, error) {
	if text == "" {
		return nil, errors.New("no S3 server is configured: set backup.s3.endpoint, or backup.s3.region for Amazon S3")
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Host == "" || strings.TrimRight(text, "/") != u.Scheme+"://"+u.Host {
		return nil, errors.New("backup.s3.endpoint must be https://HOST[:PORT] or http://HOST[:PORT], without a user or a bucket")
	}
	return u, nil
}

// CheckBackupPath is like CheckPath, but also accepts s3://BUCKET/KEY.
func CheckBackupPath(path string) error {
	valid := CheckPath(path) == nil
	if backup.IsS3(path) {
		valid = regexp.MustCompile(`^s3://\w[\w.-]{2,62}(/[^?#]*)?$`).MatchString(path) && !strings.Contains(path+"/", "/../")
	}
	if !valid {
		return errors.New("is a URL, but not of the form s3://BUCKET/PATH: use that or a local path, and name the server and its key in backup.s3")
	}
	return nil
}

// checkFiles returns a warning if the credentials file cannot be read.
func (s S3) checkFiles() (warnings []string) {
	if s.CredentialsFile == "" {
		return nil
	}
	if _, err := os.ReadFile(s.CredentialsFile); err != nil {
		return []string{"backups to object storage will fail, because backup.s3.credentials_file cannot be read: " + err.Error()}
	}
	return nil
}
