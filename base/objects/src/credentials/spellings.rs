//! Files of keys as people and their tools write them.

use super::*;

const CANARY: &str = "canary/7c1+x";

/// Reads a file in which `SK` stands for the secret.
fn read(text: &str) -> Result<Credentials, CredentialsError> {
    Credentials::parse(&text.replace("SK", CANARY), Path::new("/x"))
}

#[test]
fn files_of_clouds_and_shells_give_the_same_keys_as_a_clean_one() {
    let texts = [
        "access_key='AK'\nsecret_key='SK'",
        "access_key=AK # prod\nsecret_key = \"SK\"  ; since May\n",
        "# access_key=old\n;secret_key=old\n#AWS_ACCESS_KEY_ID: old\naccess_key=AK\rsecret_key=SK\r",
        "access_key=\u{201c}AK\u{201d}\u{a0}\nsecret_key=\u{200b}SK\u{200b}",
        "export AWS_ACCESS_KEY_ID=AK;\nexport  AWS_SECRET_ACCESS_KEY='SK' # prod\nexport AWS_SESSION_TOKEN=\nexport PATH=$PATH:/x",
        "AWS_ACCESS_KEY_ID=AK\r\nAWS_SECRET_ACCESS_KEY=SK\r\n",
        "$Env:AWS_ACCESS_KEY_ID=\"AK\"\n$env:AWS_SECRET_ACCESS_KEY = \"SK\"",
        "SET AWS_ACCESS_KEY_ID=AK\nset \"AWS_SECRET_ACCESS_KEY=SK\"",
        "set -gx AWS_ACCESS_KEY_ID \"AK\"\nsetenv AWS_SECRET_ACCESS_KEY SK",
        "---\ns3:\n  access_key: AK\n  secret-key: 'SK'\n",
        "Access Key: AK\nSecret Key: SK\nExpiration: no-expiry",
        "MINIO_ROOT_USER=AK\nMINIO_ROOT_PASSWORD=SK",
        "[remote]\ntype = s3\naccess_key_id = AK\nsecret_access_key = SK",
        "AWSAccessKeyId=AK\nAWSSecretKey=SK",
        "\u{feff}Access key ID,Secret access key\r\nAK,SK\r\n",
        "User name,Password,Access key ID,Secret access key,Console login link\nme,\"a,\"\"b\",AK,SK,https://example.net/?a=b",
        "My keys\n\n\"Access key ID\";\"Secret access key\"\n\"AK\";\"SK\"\n;\n",
        r#"{"url":"http://localhost:9001/api","accessKey":"AK","secretKey":"SK","api":"s3v4","path":"auto"}"#,
        "\u{feff}{\"AccessKey\": {\"UserName\": \"me\", \"AccessKeyId\": \"AK\", \"SecretAccessKey\": \"SK\"}}",
        r#"[{"type": "s3", "accessKey": "AK", "secretKey": "SK"}]"#,
    ];
    for text in texts {
        assert_eq!(read(text), Ok(Credentials::new("AK", CANARY)), "{text}");
    }
    let expiring = "export AWS_ACCESS_KEY_ID=AK\nexport AWS_SECRET_ACCESS_KEY=SK\nexport AWS_SESSION_TOKEN=T==";
    assert_eq!(read(expiring).unwrap().session_token(), Some("T=="));
    assert_eq!(read("access_key=AK\nsecret_key=SK\nAWS_SESSION_TOKEN=T").unwrap().session_token(), Some("T"));
    assert_eq!(read("export AZURE_STORAGE_SAS_TOKEN='sv=1&sig=SK'"), read("sas=sv=1&sig=SK"));
}

#[test]
fn exact_names_keep_their_values_and_their_precedence() {
    for secret in ["a#b", "#ab", "a;b;", "$ecret", "$1", "a\\b", "it's", "'tis", "a\"b", "two words", "a:b=c", "//a", "caf\u{e9}"]
    {
        for text in [format!("access_key=AK\nsecret_key={secret}"), format!("access_key=AK\nsecret_key = \"{secret}\"")] {
            assert_eq!(read(&text), Ok(Credentials::new("AK", secret)), "{text}");
        }
    }
    let others = "AWS_ACCESS_KEY_ID=other\nAWS_SECRET_ACCESS_KEY=$OTHER\nAWS_SESSION_TOKEN=T\n";
    let appended = "access_key=AK\nsecret_key=SK\naccess_key=new\nsecret_key=new";
    for text in [&format!("{others}access_key=AK\nsecret_key=SK"), appended] {
        let found = read(text).unwrap();
        assert_eq!((found.access_key(), found.secret_key(), found.session_token()), (Some("AK"), Some(CANARY), None), "{text}");
        assert!(found.ignored().is_some_and(|ignored| ignored.contains("`access_key` in line") && !ignored.contains("canary")));
    }
    assert_eq!(read(&format!("{others}sas=SK")).unwrap().kind, KeyKind::Sas);
}

#[test]
fn the_text_in_a_token_gives_back_any_secret() {
    for secret in ["a #b", "'a'", "${a}"] {
        let keys = Credentials::new("AK", secret);
        assert_eq!(Credentials::from_text(&keys.text().unwrap(), Path::new("/x")), Ok(keys));
    }
}

#[test]
fn what_may_be_misread_is_refused_by_its_line_and_without_the_secret() {
    let cases = [
        ("access_key: AK\nexport AWS_SECRET_ACCESS_KEY=SK$MORE", "`secret_key` in line 2 has a variable"),
        ("access_key=AK\nsecret_key=$(pass SK)", "`secret_key` in line 2 has a variable"),
        ("access_key: AK\nsecret_key: \"SK\\n\"", "line 2 has a variable, a command or an escape"),
        ("access_key: AK\nsecret_key: 'SK", "line 2 has a quote without its partner"),
        ("access_key: AK\nsecret_key: >-\n  SK", "line 2 goes on in the next line"),
        ("access_key=AK\nsecret_key=SK\u{200b}x", "line 2 has an invisible character"),
        ("access_key=AK\nsecret_key=\u{1b}[32mSK", "line 2 has an invisible character"),
        ("secret_key: SK\nexport AWS_ACCESS_KEY_ID=AK AWS_SECRET_ACCESS_KEY=SK", "`access_key` in line 2 is several words"),
        ("Access key ID,Secret access key\nAK,SK\nBK,SK", "`access_key` in line 2 and `access_key` in line 3 differ"),
        ("Access key ID,Secret access key\nme,AK,SK", "more cells"),
        ("Access key ID,Secret access key\nAK,#NAME?", "spreadsheet"),
        (r#"{"a": {"accessKey": "AK", "secretKey": "SK"}, "b": {"accessKey": "BK", "secretKey": "SK"}}"#, "differ"),
        ("kind: Secret\ndata:\n  access_key: QUs=\n  secret_key: SK", "base64"),
        ("access_key=AK\nsecret_key= # SK", "has no `secret_key`"),
        ("type = s3\nSK", "has no `access_key`"),
    ];
    for (text, expected) in cases {
        let error = read(text).expect_err(text);
        assert!(error.to_string().contains(expected) && !format!("{error} {error:?}").contains("canary"), "{text}: {error}");
    }
}

#[test]
fn a_file_is_read_in_each_encoding_and_only_up_to_its_bound() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("keys");
    let of_bytes = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        Credentials::from_file(&path).map(|keys| Credentials { file: None, ..keys })
    };
    let (text, expected) = ("access_key=AK\r\nsecret_key=S\r\n", Ok(Credentials::new("AK", "S")));
    for text in [text.to_owned(), format!("\u{feff}{text}")] {
        assert_eq!(of_bytes(text.as_bytes()), expected);
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            assert_eq!(of_bytes(&text.encode_utf16().flat_map(order).collect::<Vec<_>>()), expected);
        }
    }
    assert_eq!(of_bytes(b"# caf\xe9\naccess_key=AK\nsecret_key=S"), expected);
    assert!(of_bytes(b"access_key=AK\nsecret_key=caf\xe9").unwrap_err().to_string().contains("UTF-8"));
    for large in [of_bytes(&vec![b'#'; 65_537]), Credentials::from_file(Path::new("/dev/zero"))] {
        assert!(large.unwrap_err().to_string().contains("larger than 64 KiB"));
    }
}

#[test]
fn a_tilde_is_the_home_directory_unless_the_file_lies_beside_the_topology() {
    let base = tempfile::tempdir().unwrap();
    let found = |path: &str| key_file(base.path(), Path::new(path));
    assert_eq!(found("~/k"), std::env::home_dir().unwrap().join("k"));
    assert_eq!((found("~k"), found("/k")), (base.path().join("~k"), "/k".into()));
    std::fs::create_dir(base.path().join("~")).unwrap();
    std::fs::write(base.path().join("~/k"), "").unwrap();
    assert_eq!(found("~/k"), base.path().join("~/k"));
}
