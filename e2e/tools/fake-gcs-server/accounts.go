package main

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	// Where a machine of Google's cloud asks for a token of its service account.
	tokenPath = "/computeMetadata/v1/instance/service-accounts/default/token"
	scope     = "https://www.googleapis.com/auth/"
	lifetime  = time.Hour
)

// accounts has the only service account that may use the bucket. Its key is given to people, as account.json, and to this machine.
type accounts struct {
	email string
	key   *rsa.PrivateKey
}

// claims are what a token says.
type claims struct {
	Iss   string `json:"iss"`
	Sub   string `json:"sub"`
	Scope string `json:"scope"`
	Iat   int64  `json:"iat"`
	Exp   int64  `json:"exp"`
}

// makeAccounts also writes stranger.json, the key of an account that does not exist.
func makeAccounts(dir string) (*accounts, error) {
	if _, err := makeAccount(dir, "stranger"); err != nil {
		return nil, err
	}
	return makeAccount(dir, "account")
}

func makeAccount(dir, name string) (*accounts, error) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return nil, err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	made := &accounts{email: name + "@tests.iam.gserviceaccount.com", key: key}
	// As Google writes it.
	file, err := json.Marshal(map[string]string{
		"type":           "service_account",
		"project_id":     "tests",
		"private_key_id": name,
		"private_key":    string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})),
		"client_email":   made.email,
		"token_uri":      "https://oauth2.googleapis.com/token",
	})
	if err != nil {
		return nil, err
	}
	return made, os.WriteFile(filepath.Join(dir, name+".json"), file, 0o600)
}

// accept says whether a header has a token that the account has signed and that is valid now.
func (a *accounts) accept(header string) bool {
	token, isBearer := strings.CutPrefix(header, "Bearer ")
	parts := strings.Split(token, ".")
	if !isBearer || len(parts) != 3 {
		return false
	}
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		return false
	}
	signature, err := base64.RawURLEncoding.DecodeString(parts[2])
	if err != nil {
		return false
	}
	var parsed claims
	if json.Unmarshal(payload, &parsed) != nil || parsed.Iss != a.email || parsed.Sub != a.email || !strings.HasPrefix(parsed.Scope, scope) {
		return false
	}
	now, longest := time.Now().Unix(), int64(lifetime.Seconds())
	hash := sha256.Sum256([]byte(parts[0] + "." + parts[1]))
	return now < parsed.Exp && parsed.Exp <= parsed.Iat+longest && rsa.VerifyPKCS1v15(&a.key.PublicKey, crypto.SHA256, hash[:], signature) == nil
}

// give responds to a machine that has no key.
func (a *accounts) give(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Metadata-Flavor") != "Google" {
		http.Error(w, "the header Metadata-Flavor is missing", http.StatusForbidden)
		return
	}
	token, err := a.sign()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	response := map[string]any{"access_token": token, "expires_in": int64(lifetime.Seconds()), "token_type": "Bearer"}
	// This fails only if the client has disconnected.
	_ = json.NewEncoder(w).Encode(response)
}

func (a *accounts) sign() (string, error) {
	now := time.Now()
	payload, err := json.Marshal(claims{a.email, a.email, scope + "cloud-platform", now.Unix(), now.Add(lifetime).Unix()})
	if err != nil {
		return "", err
	}
	head := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"RS256","typ":"JWT"}`))
	signed := head + "." + base64.RawURLEncoding.EncodeToString(payload)
	hash := sha256.Sum256([]byte(signed))
	signature, err := rsa.SignPKCS1v15(rand.Reader, a.key, crypto.SHA256, hash[:])
	return signed + "." + base64.RawURLEncoding.EncodeToString(signature), err
}
