<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>holdfast</groupId>
  <artifactId>client-check</artifactId>
  <version>0</version>
  <dependencies>
    <!-- This version stays with its first endpoint. Later ones rotate, and so hide a silent member. -->
    <dependency>
      <groupId>io.etcd</groupId>
      <artifactId>jetcd-core</artifactId>
      <version>0.7.7</version>
    </dependency>
  </dependencies>
</project>
