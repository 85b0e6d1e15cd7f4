// Package gcpkms is empty: see package secrets.
package gcpkms
