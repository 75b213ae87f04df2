use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::{Context, Result};
use crate::process::run;

/// A temporary certificate authority with a server and a client certificate, as PEM files in the node's folder. The
/// server certificate is valid for `localhost` but not for `127.0.0.1`.
#[derive(Clone, Debug)]
pub struct Certificates(PathBuf);

impl Certificates {
    /// The password of [`encrypted_client_key`](Self::encrypted_client_key).
    pub const KEY_PASSWORD: &str = "hunter2-key";

    /// Generates them with `openssl` in an existing folder.
    ///
    /// # Errors
    ///
    /// If `openssl` is missing or fails.
    pub fn generate(folder: &Path) -> Result<Self> {
        let generated = Self(folder.to_owned());
        let openssl = |arguments: &str| {
            let mut openssl = Command::new("openssl");
            openssl.args(arguments.split(' ')).current_dir(folder);
            run(openssl).map(drop)
        };
        let write = |name: &str, text: &str| {
            std::fs::write(folder.join(name), text).with_context(|| format!("writing {name}"))
        };
        write("san.txt", "subjectAltName=DNS:localhost\n")?;
        openssl(
            "req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -days 2 -subj /CN=test-authority",
        )?;
        for (name, subject) in [("server", "localhost"), ("client", "certified")] {
            openssl(&format!(
                "req -newkey rsa:2048 -nodes -keyout {name}.key -out {name}.csr -subj /CN={subject}"
            ))?;
            openssl(&format!(
                "x509 -req -in {name}.csr -CA ca.pem -CAkey ca.key -CAcreateserial -days 2 -out {name}.pem \
                 -extfile san.txt"
            ))?;
        }
        openssl(&format!(
            "pkey -in client.key -aes256 -passout pass:{} -out client.encrypted.key",
            Self::KEY_PASSWORD
        ))?;
        // Kafka takes key and certificate in one file.
        let read = |name: &str| {
            std::fs::read_to_string(folder.join(name)).with_context(|| format!("reading {name}"))
        };
        write("server.store.pem", &(read("server.key")? + &read("server.pem")?))?;
        Ok(generated)
    }

    /// The authority's certificate, which a client must trust.
    #[must_use]
    pub fn authority(&self) -> PathBuf {
        self.0.join("ca.pem")
    }

    /// A client's certificate.
    #[must_use]
    pub fn client_certificate(&self) -> PathBuf {
        self.0.join("client.pem")
    }

    /// The key of the client's certificate.
    #[must_use]
    pub fn client_key(&self) -> PathBuf {
        self.0.join("client.key")
    }

    /// The same key, encrypted.
    #[must_use]
    pub fn encrypted_client_key(&self) -> PathBuf {
        self.0.join("client.encrypted.key")
    }

    /// The server's key and certificate in one file.
    pub(crate) fn server(&self) -> PathBuf {
        self.0.join("server.store.pem")
    }

    pub(crate) fn server_certificate(&self) -> PathBuf {
        self.0.join("server.pem")
    }

    pub(crate) fn server_key(&self) -> PathBuf {
        self.0.join("server.key")
    }
}
